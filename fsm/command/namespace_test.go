package command_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// An agent namespace is invalid for earlier releases, so no request may be valid with one at their level.
func TestAgentNamespaceNeedsItsLevel(t *testing.T) {
	const ns = "default+agent"
	put, lock := samplePut(), sampleLockCommand()
	put.Namespace, lock.Namespace = ns, ns
	requests := []lockcluster.Request{
		lockcluster.Import{Namespace: "default", Documents: []lockcluster.PutDocument{put}},
		lockcluster.Import{Namespace: "default", CommandLocks: []lockcluster.LockCommand{lock}},
		lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{put}},
		lockcluster.Shadow{Namespace: ns, Requests: []lockcluster.Request{put}},
		lockcluster.Routed{GradualEpoch: 1, Base: lockcluster.SystemLegacy, Assignment: lockcluster.SystemEnhanced, Request: put},
	}
	requests = append(requests, lockcluster.Shadow{Namespace: "default", Requests: requests[:1]})
	for _, sample := range allSamples() {
		req := reflect.New(reflect.TypeOf(sample)).Elem()
		req.Set(reflect.ValueOf(sample))
		if field := req.FieldByName("Namespace"); field.IsValid() {
			field.SetString(ns)
			requests = append(requests, req.Interface().(lockcluster.Request))
		}
	}
	for _, req := range requests {
		if level := command.LevelOf(req); command.Validate(req) == nil && level < command.LevelReplicas {
			t.Errorf("valid at level %d: %#v", level, req)
		}
	}
}

// The texts are those of the earlier releases: they are replicated state.
func TestUsersAndMigrationsRefuseAgentNamespaces(t *testing.T) {
	for ns, want := range map[string]string{
		"default+agent":                    `: namespace "default+agent": only letters, digits, '-', '_' and '.' are allowed`,
		strings.Repeat("n", 64) + "+agent": ": a namespace has 1 to 64 characters",
	} {
		for _, req := range []lockcluster.Request{
			lockcluster.PutUser{Name: "ann", Role: lockcluster.RoleClient, Namespaces: []string{"db1", ns}},
			lockcluster.SetMigration{Next: lockcluster.Migration{Mode: lockcluster.ModeEnhanced, Namespace: ns}},
		} {
			if err := command.Validate(req); err == nil || err.Error() != lockcluster.ErrInvalid.Error()+want {
				t.Errorf("%T with namespace %s: %v", req, ns, err)
			}
		}
	}
}
