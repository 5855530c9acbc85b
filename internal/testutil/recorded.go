package testutil

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Records are stored values by key or file name.
type Records map[string]string

const recordSeparator = "\n-- "

// CheckRecorded calls check with the records in each testdata/released/COMMIT.golden of the package.
// With LOCKCLUSTER_RECORD set, it first writes the newest release's file from record, unless that file exists.
// record runs this build, which must therefore store what the release stores.
func CheckRecorded(t *testing.T, record func(*testing.T) Records, check func(*testing.T, Records)) {
	t.Helper()
	const dir = "testdata/released/"
	releases := Releases()
	newest := dir + releases[len(releases)-1].Commit + ".golden"
	if _, err := os.Stat(newest); err != nil && os.Getenv("LOCKCLUSTER_RECORD") != "" {
		var records Records
		if t.Run("record", func(t *testing.T) { records = record(t) }) {
			writeRecords(t, newest, records)
		}
	}
	paths, _ := filepath.Glob(dir + "*.golden") // the pattern is valid
	if len(paths) == 0 {
		t.Fatalf("%s has no records", dir)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) { check(t, readRecords(t, path)) })
	}
}

func writeRecords(t *testing.T, path string, records Records) {
	t.Helper()
	data := []byte("Stored by a released version. DO NOT EDIT.")
	for _, key := range slices.Sorted(maps.Keys(records)) {
		data = append(data, recordSeparator+key+"\n"+records[key]...)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append(data, '\n'), 0o644); err != nil {
		t.Fatal(err)
	}
}

func readRecords(t *testing.T, path string) Records {
	t.Helper()
	data, err := os.ReadFile(path)
	records := Records{}
	for _, record := range strings.Split(strings.TrimSuffix(string(data), "\n"), recordSeparator)[1:] {
		key, value, _ := strings.Cut(record, "\n")
		records[key] = value
	}
	if len(records) == 0 {
		t.Fatalf("%s has no records: %v", path, err)
	}
	return records
}

// KeepsJSON fails the test unless got has every field of released, with the same name and value. It may have more.
func KeepsJSON(t testing.TB, what, got, released string) {
	t.Helper()
	fields := func(text string) map[string]any {
		var value any
		if err := json.Unmarshal([]byte(text), &value); err != nil {
			t.Fatalf("%s: %v in %q", what, err, text)
		}
		leaves := map[string]any{}
		flatten(leaves, "", value)
		return leaves
	}
	now := fields(got)
	for path, want := range fields(released) {
		if value, ok := now[path]; !ok || value != want {
			t.Errorf("%s: %s is %#v, the release stored %#v", what, path, value, want)
		}
	}
}

func flatten(leaves map[string]any, path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for name, field := range value {
			flatten(leaves, path+"."+name, field)
		}
	case []any:
		leaves[path+".length"] = len(value)
		for i, element := range value {
			flatten(leaves, fmt.Sprintf("%s[%d]", path, i), element)
		}
	default:
		leaves[path] = value
	}
}
