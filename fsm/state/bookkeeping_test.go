package state_test

import (
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

func TestRestoreClearsAgentNamespaces(t *testing.T) {
	const ns = lockcluster.DefaultNamespace
	namespaces := map[string]bool{ns: true, lockcluster.AgentNamespace(ns): false, lockcluster.AgentNamespace("db1"): false}
	backup := newKeepRig(t)
	for namespace := range namespaces {
		backup.want(lockcluster.StatusStored, lockcluster.PutDocument{Namespace: namespace, Key: "record", Value: []byte("1")})
	}
	index, _ := backup.mem.Position()
	backup.mem.Update(index+1, 1, func(tx state.Tx) { state.RaiseEpoch(tx, newKeepRig(t).mem.View()) })
	restored := backup.mem.View()
	for namespace, want := range namespaces {
		if got := state.GetDocument(restored, namespace, "record") != nil; got != want {
			t.Errorf("namespace %s has its record: %t, want %t", namespace, got, want)
		}
	}
	if err := state.CheckInvariants(restored); err != nil {
		t.Error(err)
	}
}
