package config

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/internal/nearest"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// file is what a YAML file says.
type file struct {
	path     string
	node     values         // of this node
	lines    map[string]int // where each of them stands
	cluster  bridge.Values  // the blocks "locks" and "enhanced-locking"
	problems bridge.Problems
}

// readFile reads a YAML file. Everything that is wrong with its keys and values
// is in problems; the error is for a file that could not be read at all.
func readFile(path string) (*file, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, userfile.Error(path, err, "name the YAML file with the settings")
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, bridge.FileSizeMax+1))
	if err != nil {
		return nil, userfile.Error(path, err, "")
	}
	read := parseFile(path, text)
	if len(read.problems) == 0 || len(text) > bridge.FileSizeMax {
		return read, nil
	}
	if line, advice := userfile.Invisible(text, func(b []byte) error { return parseFile(path, b).problems }); line > 0 {
		read.problems = slices.Insert(read.problems, 0, &bridge.Problem{Place: bridge.Place{File: path, Line: line}, Text: advice})
	}
	return read, nil
}

func parseFile(path string, text []byte) *file {
	var err error
	read := &file{path: path, node: values{}, lines: map[string]int{}}
	read.cluster, err = bridge.Load(text, path, func(key, value *yaml.Node) { read.key("", key, value) })
	var wrong bridge.Problems
	if errors.As(err, &wrong) {
		read.problems = append(read.problems, wrong...)
	}
	slices.SortStableFunc(read.problems, func(a, b *bridge.Problem) int { return a.Line - b.Line })
	return read
}

// report notes what is wrong at a place of the file, about the key name if that
// is not empty.
func (f *file) report(n *yaml.Node, name, near, format string, args ...any) {
	f.problems = append(f.problems, &bridge.Problem{
		Place: bridge.Place{File: f.path, Line: n.Line}, Name: name, Text: fmt.Sprintf(format, args...), Nearest: near,
	})
}

// lookup returns the setting that a key means in a section ("" at the top), or
// the candidates for it.
func lookup(section, key string) (s *pflag.Flag, candidates []string) {
	if section == "" {
		return known.Lookup(key), append(settingNames(), bridge.Blocks()...)
	}
	if slices.Contains(sections[section], key) {
		return known.Lookup(key), nil
	}
	for _, name := range sections[section] {
		candidates = append(candidates, section+"."+name)
	}
	return nil, candidates
}

// key reads a key of the node's own settings, in a section or, with "", at the top.
func (f *file) key(section string, key, value *yaml.Node) {
	if _, isSection := sections[key.Value]; !isSection || section != "" {
		f.value(section, strings.TrimPrefix(section+"."+key.Value, "."), key, value)
		return
	}
	if value.Kind != yaml.MappingNode {
		f.report(value, key.Value, "", "want keys with values, got %s", bridge.Describe(value))
		return
	}
	for i := 0; i+1 < len(value.Content); i += 2 {
		f.key(key.Value, value.Content[i], value.Content[i+1])
	}
}

// value reads one setting of the node.
func (f *file) value(section, name string, key, value *yaml.Node) {
	s, candidates := lookup(section, key.Value)
	if s == nil {
		f.report(key, "", nearest.Of(name, candidates), "unknown key %q", name)
		return
	}
	if _, twice := f.node[s.Name]; twice {
		f.report(key, "", "", "%s is there twice", s.Name)
		return
	}
	f.lines[s.Name] = key.Line
	if err := f.node.setNode(s, value); err != nil {
		f.report(value, name, "", "%v", err)
	}
}

// setNode sets a setting from a YAML value of its type.
func (v values) setNode(s *pflag.Flag, n *yaml.Node) error {
	switch {
	case s.Value.Type() == "bool":
		if n.Kind != yaml.ScalarNode || n.Tag != "!!bool" {
			hint := ""
			if _, err := strconv.ParseBool(n.Value); err == nil && n.Tag == "!!str" {
				hint = "; leave out the quotes"
			}
			return fmt.Errorf("want true or false, got %s%s", bridge.Describe(n), hint)
		}
		return v.set(s, n.Value)
	case n.Kind == yaml.ScalarNode && (n.Tag == "!!str" || s.Value.Type() == "duration"):
		return v.set(s, n.Value)
	case s.Name == initialCluster && n.Kind == yaml.MappingNode:
		return v.setParts(s, n, 2)
	case slices.Contains(lists, s.Name) && n.Kind == yaml.SequenceNode:
		return v.setParts(s, n, 1)
	}
	hint := ""
	if n.Kind == yaml.ScalarNode && n.Tag != "!!null" {
		hint = "; put it in quotes"
	}
	return fmt.Errorf("want text, got %s%s", bridge.Describe(n), hint)
}

// setParts joins a list ("a", "b" to "a,b"), or with step 2 a mapping ("a: b"
// to "a=b").
func (v values) setParts(s *pflag.Flag, n *yaml.Node, step int) error {
	var parts []string
	for i, part := range n.Content {
		if part.Kind != yaml.ScalarNode || part.Tag != "!!str" {
			return fmt.Errorf("want text, got %s", bridge.Describe(part))
		}
		if i%step == 0 {
			parts = append(parts, part.Value)
		} else {
			parts[len(parts)-1] += "=" + part.Value
		}
	}
	return v.set(s, strings.Join(parts, ","))
}
