package userfile

import (
	"io/fs"
	"strings"
	"testing"
)

// The advice never takes away the access by which this process reads the file.
func TestExposure(t *testing.T) {
	for _, c := range []struct {
		mode  fs.FileMode
		owned bool
		want  string
	}{
		{0o600, true, ""},
		{0o440, true, ""},
		{0o440, false, ""},
		{0o640, false, ""},
		{0o640, true, "chmod 600"},
		{0o444, true, "chmod 600"},
		{0o644, false, "mode 0440"},
		{0o660, false, "mode 0440"},
	} {
		if got := exposure("f", c.mode, c.owned); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("mode %o, owned %t: got %q, want %q", c.mode, c.owned, got, c.want)
		}
	}
}
