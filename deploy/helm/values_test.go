package helm_test

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func load(t *testing.T, path string, into any) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = yaml.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}

type schema struct {
	Ref                     string `yaml:"$ref"`
	Properties, Definitions map[string]schema
}

// values.yaml is the reference: it has exactly the values that the schema accepts.
func TestValuesMatchTheSchema(t *testing.T) {
	var root schema
	var values map[string]any
	load(t, "values.schema.json", &root)
	load(t, "values.yaml", &values)
	delete(root.Properties, "global") // Helm adds it to a subchart
	var compare func(path string, s schema, values map[string]any)
	compare = func(path string, s schema, values map[string]any) {
		if s.Ref != "" {
			s = root.Definitions[strings.TrimPrefix(s.Ref, "#/definitions/")]
		}
		if s.Properties == nil {
			return
		}
		if got, want := slices.Sorted(maps.Keys(values)), slices.Sorted(maps.Keys(s.Properties)); !slices.Equal(got, want) {
			t.Errorf("%s has %q, the schema %q", path, got, want)
		}
		for name, property := range s.Properties {
			inner, _ := values[name].(map[string]any)
			compare(path+"/"+name, property, inner)
		}
	}
	compare("values.yaml", root, values)
}
