package child

import (
	"fmt"
	"strings"
	"testing"
)

// An invisible character explains a syntax error, but is no error itself.
func TestInvisibleCharactersInTheConfig(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{"a.yaml", "port: 1\ngh-token:\u00a0hush\n", "line 2: column 10 has a no-break space"},
		{"a.json", "{\n\u00a0\"gh-token\": \"hush\"}", "line 2: column 1 has a no-break space"},
		{"a.yaml", "\u00a0port: 1\ngh-token: hush\u200b\n", "<nil>"},
	} {
		path := t.TempDir() + "/" + c.file
		writeFile(t, path, c.text)
		_, err := readConfig(path)
		if got := fmt.Sprint(err); !strings.Contains(got, c.want) || strings.Contains(got, "hush") {
			t.Errorf("%q: got %s, want %s", c.text, got, c.want)
		}
	}
}
