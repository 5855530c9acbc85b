package rpctest

import (
	"bytes"
	"testing"

	"github.com/lockcluster/lockcluster"
)

// The system decides by the current rules, as a cluster does: an answer is stored without
// the lock's value, and the node puts the value back for the caller.
func TestRulesAreCurrent(t *testing.T) {
	s := New(t, 1)
	id := lockcluster.RequestID{ClientID: "c", Sequence: 1}
	req := lockcluster.Acquire{Key: Key(1), Owner: Owner(1), Value: []byte("value")}
	if stored := s.Decide(id, req); stored.Status != lockcluster.StatusGranted || len(stored.Lock.Value) != 0 {
		t.Fatalf("the rules answered %v with lock %+v, want a grant without the value", stored.Status, stored.Lock)
	}
	res, err := s.Nodes[0].Do(t.Context(), id, req)
	if err != nil || res.Status != lockcluster.StatusGranted || !bytes.Equal(res.Lock.Value, req.Value) {
		t.Errorf("the node answered %v with lock %+v, %v, want a grant with the value", res.Status, res.Lock, err)
	}
}
