package agent_test

import (
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// intendedDifference is something that the agents deliberately do otherwise than Atlantis alone.
type intendedDifference string

// The intended differences. docs/ATLANTIS-VERSIONS.md explains each.
const (
	planEndsWithLock     intendedDifference = "a plan ends with its lock"
	webhookRunsOnce      intendedDifference = "a webhook runs once"
	cloneNeedsResult     intendedDifference = "a clone without results is not kept"
	cancelStaysOnReplica intendedDifference = "a cancel stays on its replica"
)

// A pull request that moves between every two commands gets the same comments, checks, applies and merges as from Atlantis alone.
func TestDifferential(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	t.Run("commands", func(t *testing.T) {
		t.Parallel()
		flags := []string{"--enable-policy-checks", "--allow-commands=all", "--api-secret=" + apiSecret}
		differ(t, setup{opts: atlantistest.Options{StandIn: true}, flags: flags}, commandScenarios...)
	})
	t.Run("merge-checkout", func(t *testing.T) {
		t.Parallel()
		flags := []string{"--checkout-strategy=merge", "--share-plan-dir=$DISK/plans", "--silence-no-projects"}
		differ(t, setup{opts: atlantistest.Options{StandIn: true}, flags: flags}, mergeCheckout, silence)
	})
	t.Run("terraform", func(t *testing.T) {
		t.Parallel()
		if atlantistest.New(t, atlantistest.Options{}).StandIn() {
			t.Skip("WORKSPACES, IMPORT, STATE AND PROVIDERS WERE NOT COMPARED: they need terraform in PATH")
		}
		env := append(atlantistest.ProviderMirror(t, t.TempDir()), "OWN_CACHE=$DISK/providers")
		differ(t, setup{flags: []string{"--allow-commands=all"}, env: env}, terraformScenarios...)
	})
}
