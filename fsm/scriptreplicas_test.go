package fsm_test

import (
	"time"

	"github.com/lockcluster/lockcluster"
)

func releaseAndKeep(r lockcluster.Acquire) lockcluster.Release {
	return lockcluster.Release{Namespace: scriptNS, Text: r.Key.Text(), Guard: lockcluster.Guard{Owner: &r.Owner}, Keep: time.Minute}
}

func (s *script) keptLocks() {
	held := pullLock("a", 1, "github.com")
	waiter := edited(pullLock("a", 2, "github.com"), func(r *lockcluster.Acquire) { r.Value = []byte("v") })
	s.enable(lockcluster.FeaturePriorities, lockcluster.FeatureEvents)
	s.do(held, waitFor(waiter))
	s.do(releaseAndKeep(held), ownerLock("a", "x"), held, releaseAndKeep(held))
	s.expire(lockcluster.RecordKept)
	s.do(waitFor(held), releaseAndKeep(waiter), lockcluster.ReleaseByPull{Namespace: scriptNS, Repo: "org/app", Pull: 2})
}

func (s *script) heartbeats() {
	wait := edited(waitFor(ownerLock("b", "y")), func(r *lockcluster.AcquireBatch) { r.Heartbeat = time.Minute })
	beat := lockcluster.KeepAlive{Namespace: scriptNS, Ticket: s.do(ownerLock("b", "x"), wait).Ticket}
	s.do(beat, edited(beat, func(r *lockcluster.KeepAlive) { r.Session = "both" }))
	s.expire(lockcluster.RecordHeartbeat)
	s.do(beat)
}

func (s *script) freeze() {
	s.do(edited(maintenanceOf("frozen", ""), func(r *lockcluster.SetMaintenance) { r.Freeze = true }))
}

// agentRecords writes behind a fence, with either system deciding.
func (s *script) agentRecords() {
	ns := lockcluster.AgentNamespace(scriptNS)
	s.do(edited(ownerLock("c", "x"), func(r *lockcluster.Acquire) { r.Key.Namespace = ns }))
	for range 2 {
		owner := lockcluster.PutDocument{Namespace: ns, Key: "owner", Value: []byte("v"), TTL: time.Minute}
		fenced := lockcluster.Txn{
			Namespace: ns, Requests: []lockcluster.Request{ownerLock("c", "x")},
			Conditions: []lockcluster.Condition{{Kind: lockcluster.RecordDocument, Key: owner.Key, Revision: s.do(owner).Index}},
		}
		s.do(fenced, owner, fenced)
		s.migrate(lockcluster.ModeLegacy, 0, false)
	}
}
