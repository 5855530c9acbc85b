package fsm_test

import (
	"os"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/fsm/command"
)

// TestPin runs inside a release. It drops the entries of log.gz that the release cannot decode, and
// writes the transcript of the rest.
func TestPin(t *testing.T) {
	all, transcript := readRecordings(t, "log.gz"), ""
	for i := range all {
		all[i].Entries = slices.DeleteFunc(all[i].Entries, func(l *raft.Log) bool {
			_, err := command.DecodeEntry(l.Data)
			return err != nil
		})
		_, lines := transcribe(all[i])
		transcript += lines
	}
	writeRecordings(t, "log.gz", all)
	must(t, os.WriteFile("transcript.txt", []byte(transcript), 0o644))
}
