package fsm_test

// TestRecordReleases copies this file into each release: it may use only what the oldest one exports.

import (
	"compress/gzip"
	"encoding/gob"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm"
)

// recording is a named log that begins at an empty state.
type recording struct {
	Name    string
	Entries []*raft.Log
}

// transcribe applies a log. It returns the final state and a line for each entry: the index, the
// beginnings of both state hashes, and the distinct texts of the results.
func transcribe(r recording) (*fsm.FSM, string) {
	f := fsm.New(fsm.Hooks{})
	var b strings.Builder
	for _, l := range r.Entries {
		texts := appendTexts(nil, f.Apply(l).(fsm.Applied))
		hashes, _ := f.Store().Hashes()
		both := reflect.ValueOf(hashes) // the releases name the fields differently
		fmt.Fprintf(&b, "%s %d %.8s %.8s", r.Name, l.Index, both.Field(0), both.Field(1))
		for _, text := range texts {
			fmt.Fprintf(&b, " | %s", text)
		}
		b.WriteByte('\n')
	}
	return f, b.String()
}

func appendTexts(texts []string, results []lockcluster.Result) []string {
	for _, res := range results {
		if code := reflect.ValueOf(res).FieldByName("Code"); code.IsValid() && !code.IsZero() {
			res.Text = code.String() // the text of a code is not stored, and may change
		}
		if res.Text != "" && !slices.Contains(texts, res.Text) {
			texts = append(texts, res.Text)
		}
		texts = appendTexts(texts, res.Results)
	}
	return texts
}

func readRecordings(t *testing.T, path string) (all []recording) {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	z, err := gzip.NewReader(f)
	must(t, err)
	must(t, gob.NewDecoder(z).Decode(&all))
	return all
}

func writeRecordings(t *testing.T, path string, all []recording) {
	t.Helper()
	f, err := os.Create(path)
	must(t, err)
	z := gzip.NewWriter(f)
	must(t, gob.NewEncoder(z).Encode(all))
	must(t, z.Close())
	must(t, f.Close())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
