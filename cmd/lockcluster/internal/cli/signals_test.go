package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Ctrl-C is the normal end of audit --follow. Without --follow it leaves incomplete output.
func TestInterruptedAudit(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for follow, want := range map[string]int{"--follow=true": exitDone, "--follow=false": exitFailure} {
		var out strings.Builder
		if code := run(ctx, []string{"audit", follow, "--endpoints", testutil.FreeAddr(t)}, Streams{Out: &out, Err: &out}, nil); code != want {
			t.Errorf("%s: exit code %d, want %d: %s", follow, code, want, &out)
		}
	}
}
