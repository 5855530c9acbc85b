package testutil

import "testing"

// Long puts a test into the long tier: "make test" skips it and "make test-all" runs it.
// It must be the first statement of a top-level test.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: make test-all runs it")
	}
}

func quickTier() bool { return testing.Short() }
