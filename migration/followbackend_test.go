package migration

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// mustFollowFile returns an atlantis.db with these records as a backend.
func mustFollowFile(t *testing.T, records []SourceRecord) (f *FollowedFile, file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "atlantis.db")
	mustWrite(t, file, records)
	f, err := OpenFollowed(t.Context(), file, lockcluster.DefaultNamespace)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f, file
}

func mustWrite(t *testing.T, file string, records []SourceRecord) {
	t.Helper()
	if _, err := WriteBolt(t.Context(), records, ExportOptions{File: file, Overwrite: true}); err != nil {
		t.Fatal(err)
	}
}

func followedLocks(t *testing.T, f *FollowedFile) (keys []string) {
	t.Helper()
	view, err := f.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	state.Keys(view, lockcluster.DefaultNamespace, lockcluster.RecordLock, "", func(key string) bool {
		keys = append(keys, key)
		return true
	})
	return keys
}

// A followed file is read as a whole, however many records it has.
func TestFollowedFileOfAnySize(t *testing.T) {
	testutil.Long(t)
	const many = 10_001 // more than one request may have
	f, _ := mustFollowFile(t, manyLocks(many, 0))
	if got := len(followedLocks(t, f)); got != many {
		t.Errorf("it shows %d locks of %d", got, many)
	}
}

// A repository's locks from two VCS hosts cannot be in one namespace. The older host's
// are in the copy, and the others are named, so that no switch leaves them behind
// unnoticed; they follow as soon as nothing is in their way.
func TestFollowedFileOfTwoHosts(t *testing.T) {
	newer, older := manyLocks(2, 0)[0], SourceRecord{
		Bucket: BucketLocks, Key: "acme/app/z/default/",
		Value: bytes.ReplaceAll(lockValue("acme/app", "z", 5, noon.Add(-time.Hour), ""), []byte("github.com"), []byte("other.example")),
	}
	f, file := mustFollowFile(t, []SourceRecord{newer, older})
	bad, err := f.Unreadable(t.Context())
	if err != nil || len(bad) != 1 || bad[0].Key != newer.Key || !strings.Contains(bad[0].Reason, "github.com needs a namespace of its own") {
		t.Errorf("left out: %+v, %v", bad, err)
	}
	sameStrings(t, "locks", followedLocks(t, f), []string{older.Key})

	mustWrite(t, file, []SourceRecord{newer})
	sameStrings(t, "locks of one host", followedLocks(t, f), []string{newer.Key})
	if bad, err := f.Unreadable(t.Context()); err != nil || len(bad) > 0 {
		t.Errorf("left out then: %+v, %v", bad, err)
	}
}
