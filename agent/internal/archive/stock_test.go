package archive

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestMain(m *testing.M) {
	atlantistest.RunAsProvider()
	os.Exit(m.Run())
}

func TestStockAtlantisAppliesARestoredPlan(t *testing.T) {
	testutil.Long(t)
	if _, err := exec.LookPath("terraform"); err != nil || os.Getenv("LOCKCLUSTER_TERRAFORM") == "stand-in" {
		t.Skip("Terraform is not installed or not selected")
	}
	for name, merge := range map[string]bool{"branch checkout": false, "merge checkout and plan directory": true} {
		t.Run(name, func(t *testing.T) { applyRestoredPlan(t, merge) })
	}
}

func applyRestoredPlan(t *testing.T, merge bool) {
	rig := atlantistest.New(t, atlantistest.Options{Files: fakeforge.Files{
		"atlantis.yaml": "version: 3\nprojects:\n- dir: a\n  apply_requirements: [undiverged]\n",
		"a/other.tf": atlantistest.RequireProvider + `resource "terraform_data" "not_targeted" {}
`,
	}})
	dir, addr := t.TempDir(), testutil.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	command := slices.Concat([]string{atlantistest.Binary(t), "server", "--port=" + port}, rig.Flags(rig.DataDir("a")))
	if merge {
		command = append(command, "--checkout-strategy=merge", "--share-plan-dir="+rig.DataDir("plans"))
	}
	env := slices.Concat(rig.Env(), atlantistest.ProviderMirror(t, dir))
	settings, err := child.ReadSettings(command, env)
	check(t, err)
	atlantis := rig.Start("atlantis", addr, command, env)
	rig.SendTo(atlantis.URL)
	pull := rig.Open("a")
	pull.Expect("2 to add")
	pull.Comment("atlantis plan -d a -- -target=terraform_data.change").Expect("1 to add")

	s, peer := open(t, settings.DataDir, settings.PlanDir, roomy), open(t, t.TempDir(), "", roomy)
	digest, err := s.Pack(t.Context(), atlantistest.RepoName, pull.Number)
	check(t, err)
	if blobs := transfer(t, s, peer, digest); len(blobs) != 2 {
		t.Fatalf("blobs: %q", blobs)
	}
	if strings.Contains(fmt.Sprint(snapshot(t, peer.root.Name())), rig.Forge.Token) {
		t.Fatal("the archive holds the forge's token")
	}

	// Only atlantis.db survives, in place of the cluster.
	atlantis.Kill()
	for _, lost := range []string{s.repos.Trees()[0].Name(), s.cache.Name(), s.root.Name(), settings.PlanDir, dir + "/mirror", dir + "/runs"} {
		check(t, os.RemoveAll(lost))
	}
	rig.Start("atlantis", addr, command, env)
	restore := func(options ...Option) {
		s := open(t, settings.DataDir, settings.PlanDir, roomy, options...)
		transfer(t, peer, s, digest)
		check(t, s.Restore(t.Context(), digest, atlantistest.RepoName, pull.Number))
	}
	if merge { // the check of "undiverged" fetches, so it needs credentials
		restore()
		pull.Comment("atlantis apply").Expect("must be rebased")
	}
	restore(WithCredentials(settings.CloneCredentials))
	pull.Comment("atlantis apply").Expect("Apply complete! Resources: 1 added")
	rig.ExpectApplied(pull.Change("a"))
	if plans := rig.Ran(atlantistest.Plan); len(plans) != 2 {
		t.Errorf("planned again: %q", plans)
	}
	_, err = os.Stat(dir + "/runs") // the restored provider has run
	check(t, err)

	// Atlantis updates the restored clone for a new commit instead of cloning again.
	witness := s.repos.Trees()[0].Name() + "/" + atlantistest.RepoName + "/1/default/witness"
	writeFile(t, witness, "", 0o600)
	atlantistest.ProviderMirror(t, dir)
	pull.Push("a").Expect("2 to add")
	_, err = os.Stat(witness)
	check(t, err)
}
