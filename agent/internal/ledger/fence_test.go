package ledger

import (
	"errors"
	"reflect"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/redistest"
)

// After a takeover, every write of the former owner fails and changes nothing, whichever system decides the locks.
func TestFormerOwnerCannotWrite(t *testing.T) {
	t.Parallel()
	t.Run("enhanced", func(t *testing.T) {
		t.Parallel()
		checkWriteFence(t, startStore(t))
	})
	t.Run("legacy", func(t *testing.T) {
		t.Parallel()
		checkWriteFence(t, startStore(t, "--legacy-redis=redis://"+redistest.Start(t).Addr+"/0"))
	})
}

func checkWriteFence(t *testing.T, s *Store) {
	t.Helper()
	ctx, id := t.Context(), pullNumber(1)
	write := func(f Fence, value string) error {
		_, err := s.Write(ctx, f, lockcluster.PutDocument{Namespace: s.Namespace, Key: id.Key(), Value: []byte(value)})
		return err
	}
	save := func(f Fence) error {
		_, err := s.Save(ctx, f, &State{Ownership: f.Revision}, viewOf(t, s).Inbox[id]...)
		return err
	}
	stored := func() []lockcluster.Document {
		records, err := s.Client.ListDocuments(ctx, s.books(), "")
		must(t, err)
		statuses, err := s.Client.ListDocuments(ctx, s.Namespace, "")
		must(t, err)
		return append(records, statuses...)
	}
	former, err := s.Claim(ctx, id, Owner{}, Replica{Name: "a", Boot: "A"})
	must(t, err)
	must(t, write(former, `{"Projects":[]}`))
	must(t, s.Order(ctx, id, OrderOwn, ""))
	current, err := s.Claim(ctx, id, Owner{Revision: former.Revision}, Replica{Name: "b", Boot: "B"})
	must(t, err)

	before := stored()
	for name, err := range map[string]error{
		"Write":   write(former, `{}`),
		"Save":    save(former),
		"CleanUp": s.CleanUp(ctx, former),
		"Release": s.Release(ctx, former, "c"),
		"Forget":  s.Forget(ctx, former),
	} {
		if !errors.Is(err, ErrFenced) {
			t.Errorf("%s by the former owner: got %v, want ErrFenced", name, err)
		}
	}
	if !reflect.DeepEqual(stored(), before) {
		t.Error("the former owner changed a record")
	}
	must(t, errors.Join(write(current, `{}`), save(current)))
}
