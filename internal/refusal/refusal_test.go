package refusal

import (
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
)

func TestOnlyOwnerLocksAreRefusedAndListedApart(t *testing.T) {
	const key = "pr/acme/infra/a/default/"
	l := &lockcluster.Lock{
		Key:   lockcluster.Key{Repo: "acme/infra", Path: "a", Workspace: "default"},
		Owner: lockcluster.Owner{Repo: "acme/infra", Pull: 7}, AcquiredAt: time.Unix(0, 0), Reason: "state\r\nsurgery",
	}
	if _, refused := OfGet(l); refused || ScanKey(l) != key {
		t.Errorf("a pull request's lock: refused %t, listed as %q", refused, ScanKey(l))
	}
	l.Owner = lockcluster.Owner{ID: "nightly"}
	want := "LOCKED held by " + l.Owner.String() + " since 1970-01-01T00:00:00Z: state  surgery"
	if text, refused := OfGet(l); !refused || text != want {
		t.Errorf("GET: %q, want %q", text, want)
	}
	if own, listed := CutScanKey(ScanKey(l)); own != key || !listed {
		t.Errorf("%q is cut to %q, %t", ScanKey(l), own, listed)
	}
	for _, other := range []string{key, "document" + scanSuffix} {
		if own, listed := CutScanKey(other); own != other || listed {
			t.Errorf("%q is cut to %q, %t", other, own, listed)
		}
	}
}
