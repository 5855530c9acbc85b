package fsm_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The files of a released level in testdata/released. TestRecordReleases writes them.
const (
	fileLog        = "log.gz"
	fileTranscript = "transcript.txt" // of the log, by the released code
	fileLimits     = "limits.txt"     // the same of limitLogs, which are too large to commit
	fileTexts      = "texts.txt"      // the texts in the source of the released rules
)

func releasedFile(r testutil.Release, name string) string {
	return filepath.Join("testdata", "released", fmt.Sprint("level-", r.Level), name)
}

func readReleased(t *testing.T, r testutil.Release, name string) string {
	t.Helper()
	b, err := os.ReadFile(releasedFile(r, name))
	must(t, err)
	return string(b)
}

// TestReleasedLogs replays the recorded log of each released level. After every entry the state must
// be what the release computes, or this build would halt in a cluster with nodes of that release.
func TestReleasedLogs(t *testing.T) {
	for _, r := range testutil.Releases() {
		t.Run(r.Commit, func(t *testing.T) {
			compareTranscripts(t, readRecordings(t, releasedFile(r, fileLog)), readReleased(t, r, fileTranscript))
		})
	}
}

// TestReleasedLimits is [TestReleasedLogs] for the refusals that only a full cluster gives.
func TestReleasedLimits(t *testing.T) {
	testutil.Long(t)
	for _, r := range testutil.Releases() {
		if r.Level >= command.LevelWork {
			compareTranscripts(t, limitLogs(t, r.Level), readReleased(t, r, fileLimits))
		}
	}
}

func compareTranscripts(t *testing.T, all []recording, pinned string) {
	t.Helper()
	var got []string
	for _, r := range all {
		_, lines := transcribe(r)
		got = slices.AppendSeq(got, strings.Lines(lines))
	}
	want := slices.Collect(strings.Lines(pinned))
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("this build differs from the release; gate the change on a new level\n    this build: %s    release:    %s", got[i], want[i])
		}
	}
	if len(got) != len(want) || len(got) == 0 {
		t.Fatalf("%d entries were applied, %d are pinned", len(got), len(want))
	}
}

// unreachable has the texts of the rules that no log entry produces.
var unreachable = []string{
	// Only a legacy store's rules give these, and no node applies them again.
	"%w: the legacy system keeps no leases and no TTLs; switch to the enhanced system first",
	"%w: %T is for the enhanced system",
	// The decoder rejects such an entry.
	"%w: a transaction cannot hold %T",
	"%w: unknown request type %T",
	// Level 1 only. No rule used the first. The releases differ in the last word of the second, but
	// nodes validate a request before they propose it.
	"pull request #%d of %s",
	"%w: %q has no fencing token, no revision or an unknown home",
	// Broken invariants, which are not stored.
	"%d locks are kept, %d are in the index of owners, and the counter says %d",
	"kept lock %q is held, has no TTL or is not in the index of its owner",
}

// TestReleasedLogsReachEveryText checks that each text in the source of a release's rules is in a
// result of its logs, or in the state that they leave (events, ended tickets).
func TestReleasedLogsReachEveryText(t *testing.T) {
	verb := regexp.MustCompile(`%[a-zA-Z]`)
	for _, r := range testutil.Releases() {
		reached := []byte(readReleased(t, r, fileTranscript))
		if r.Level >= command.LevelWork {
			reached = append(reached, readReleased(t, r, fileLimits)...)
		}
		for _, log := range readRecordings(t, releasedFile(r, fileLog)) {
			f, _ := transcribe(log)
			reached = append(reached, mustPersist(t, f)...)
		}
		texts := slices.Collect(strings.Lines(readReleased(t, r, fileTexts)))
		if len(texts) == 0 {
			t.Errorf("level %d has no texts", r.Level)
		}
		for _, line := range texts {
			text, err := strconv.Unquote(strings.TrimSpace(line))
			must(t, err)
			pattern := verb.ReplaceAllString(regexp.QuoteMeta(strings.TrimPrefix(text, "%w: ")), ".*")
			if regexp.MustCompile(strings.TrimPrefix(pattern, ".*")).Match(reached) == slices.Contains(unreachable, text) {
				t.Errorf("level %d: %q must be either reached by the log or listed as unreachable", r.Level, text)
			}
		}
	}
}
