package migration

import (
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
)

// An Atlantis on the exported file must not apply a plan whose lock was released.
func TestExportDiscardsPlansWithoutTheirLock(t *testing.T) {
	const ns = lockcluster.DefaultNamespace
	const pull = `{"Num":4,"HeadCommit":"abc","HardenedNonPRRefCheckout":false,"BaseRepo":{"FullName":"o/r","VCSHost":{"Hostname":"h"}}}`
	c := newCluster()
	acquire, err := compat.AcquireFromValue(ns, []byte(`{"Project":{"RepoFullName":"o/r","Path":"a"},"Pull":`+pull+`,"Workspace":"default","Time":"2026-01-02T03:04:05Z"}`))
	if err != nil {
		t.Fatal(err)
	}
	granted, err := c.Do(t.Context(), lockcluster.RequestID{}, acquire)
	if err != nil {
		t.Fatal(err)
	}
	written := []byte(`{"Projects":[{"Workspace":"default","RepoRelDir":"a","Status":1}],"Pull":` + pull + `}`)
	stored, _ := pullstatus.Write(nil, written, []lockcluster.Lock{*granted.Lock})
	mustDo(t, c, lockcluster.PutDocument{Namespace: ns, Key: "h::o/r::4", Value: stored})

	for _, want := range []compat.ProjectPlanStatus{compat.Planned, compat.PlanDiscarded} {
		plan, err := PlanExport(c.mem.View(), ns)
		if err != nil {
			t.Fatal(err)
		}
		var status compat.PullStatus
		for _, record := range plan.Records {
			if record.Bucket == BucketPulls {
				status, _ = compat.DecodePullStatus(record.Value)
			}
		}
		if len(status.Projects) != 1 || status.Projects[0].Status != want {
			t.Fatalf("exported %+v, want the status %d", status.Projects, want)
		}
		if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Release{Namespace: ns, Text: acquire.Key.Text()}); err != nil {
			t.Fatal(err)
		}
	}
}
