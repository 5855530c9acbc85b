// Package charttest renders the Helm chart for tests. Helm and the Kubernetes types are in the module tools/helm,
// which takes minutes to compile: use this package only in long tests.
package charttest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The release that is rendered.
const (
	Release   = "locks"
	Namespace = "infra"
)

// Render lints the chart, renders it with values (YAML), and decodes the result strictly. The chart's lookups find
// the installed objects.
func Render(t testing.TB, values string, installed ...Object) (Objects, error) {
	t.Helper()
	var raw []json.RawMessage
	for _, o := range installed {
		raw = append(raw, o.JSON)
	}
	request, err := json.Marshal(map[string]any{"Release": Release, "Namespace": Namespace, "Values": values, "Installed": raw})
	if err != nil {
		t.Fatal(err)
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), filepath.Join(testutil.Root(), "tools", "helm.sh"))
	cmd.Stdin, cmd.Stderr = bytes.NewReader(request), &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, &stderr)
	}
	var documents []json.RawMessage
	if err := json.Unmarshal(out, &documents); err != nil {
		t.Fatal(err)
	}
	objects := Objects{}
	for _, document := range documents {
		o := Object{JSON: document}
		if err := json.Unmarshal(document, &o); err != nil {
			t.Fatal(err)
		}
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
	return objects, nil
}

// MustRender is [Render] for values that are valid.
func MustRender(t testing.TB, values string, installed ...Object) Objects {
	t.Helper()
	objects, err := Render(t, values, installed...)
	if err != nil {
		t.Fatal(err)
	}
	return objects
}
