package resp

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The table of commands in the documentation has every command, and no other.
func TestDocumentedCommands(t *testing.T) {
	text, err := os.ReadFile("../../docs/REDIS-COMMANDS.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "\n## Commands\n")
	table, _, _ = strings.Cut(table, "\n## ")
	var documented, there []string
	for _, line := range strings.Split(table, "\n") {
		cells := strings.Split(line, "|")
		if len(cells) < 3 {
			continue
		}
		for _, m := range regexp.MustCompile("`([A-Z_]+)`").FindAllStringSubmatch(cells[1], -1) {
			documented = append(documented, strings.ToLower(m[1]))
		}
	}
	for _, c := range commandList() {
		there = append(there, c.name)
	}
	slices.Sort(documented)
	slices.Sort(there)
	if !slices.Equal(documented, there) {
		t.Errorf("documented  %q\nthere       %q", documented, there)
	}
}
