package ledger

import (
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

func TestMain(m *testing.M) {
	defer e2e.RemoveBinary()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startStore returns a store on a node of its own.
func startStore(t *testing.T, args ...string) *Store {
	t.Helper()
	c, err := client.New(client.Config{Endpoints: e2e.Start(t, 1, args...).GRPC(), ExactValues: true})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	s := &Store{Client: c, Namespace: lockcluster.DefaultNamespace}
	testutil.WaitFor(t, time.Minute, func() error { // until the node has registered its level
		_, err := s.do(t.Context(), s.remove("probe"))
		return err
	})
	return s
}

func putRaw(t *testing.T, s *Store, records map[string]string) {
	t.Helper()
	for key, value := range records {
		_, err := s.do(t.Context(), s.put(key, []byte(value)))
		must(t, err)
	}
}

// An unreadable state is reported, and hides no other.
func TestStatesReportsUnreadableRecords(t *testing.T) {
	t.Parallel()
	s := startStore(t)
	putRaw(t, s, map[string]string{
		statePrefix + pullNumber(1).Key(): `{"Generation":`,
		statePrefix + pullNumber(2).Key(): `{"Generation":"g"}`,
		statePrefix + pullNumber(3).Key(): `{"Generation":"g","Plans":7}`,
		statePrefix + "no pull request":   `{}`,
	})
	states, unreadable, err := s.States(t.Context())
	must(t, err)
	if len(states) != 1 || states[pullNumber(2)].Generation != "g" || !slices.Equal(unreadable, []PullID{pullNumber(1), pullNumber(3)}) {
		t.Errorf("states %+v, unreadable %v", states, unreadable)
	}
}

func viewOf(t *testing.T, s *Store) *View {
	t.Helper()
	v, err := s.View(t.Context())
	must(t, err)
	return v
}
