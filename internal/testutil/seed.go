package testutil

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// SeedEnv is the environment variable that fixes the seed of random tests.
const SeedEnv = "LOCKCLUSTER_SEED"

// Seed returns the seed for a random test: the one in LOCKCLUSTER_SEED, else in
// the quick tier a fixed one for the test's name, else a fresh one. It is logged
// with the command that repeats the run, and again when the test fails.
func Seed(tb testing.TB) int64 {
	tb.Helper()
	fixed := os.Getenv(SeedEnv)
	if fixed == "" && quickTier() {
		fixed = fmt.Sprint(crc32.ChecksumIEEE([]byte(tb.Name())))
	}
	seed, err := seedFrom(fixed)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Logf("seed %d; repeat with: %s", seed, repeatCommand(tb.Name(), seed))
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("failed with seed %d; repeat with: %s", seed, repeatCommand(tb.Name(), seed))
		}
	})
	return seed
}

// Rand returns a random source that begins at [Seed].
func Rand(tb testing.TB) *rand.Rand {
	tb.Helper()
	return rand.New(rand.NewPCG(uint64(Seed(tb)), 0))
}

// SeedRapid makes package rapid start from [Seed], unless -rapid.seed is given. The test must not be parallel.
func SeedRapid(tb testing.TB) {
	tb.Helper()
	if seed := flag.Lookup("rapid.seed").Value; seed.String() == "0" {
		_ = seed.Set(fmt.Sprint(uint64(Seed(tb)))) // any uint64 is valid
		tb.Cleanup(func() { _ = seed.Set("0") })
	}
}

// seedFrom reads the environment's value; without one it draws a seed.
func seedFrom(env string) (int64, error) {
	if env == "" {
		return rand.Int64(), nil
	}
	seed, err := strconv.ParseInt(env, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s=%q is not a whole number", SeedEnv, env)
	}
	return seed, nil
}

// repeatCommand is what to type at the module's root to run test again.
func repeatCommand(test string, seed int64) string {
	parts := strings.Split(test, "/")
	for i, p := range parts {
		parts[i] = "^" + p + "$"
	}
	return fmt.Sprintf("%s=%d go test -count=1 -run '%s' %s",
		SeedEnv, seed, strings.Join(parts, "/"), packageDir())
}

// packageDir is the tested package relative to the module's root: a test runs
// in its package's folder.
func packageDir() string {
	wd, err := os.Getwd()
	if err != nil {
		return "."
	}
	rel, err := filepath.Rel(Root(), wd)
	if err != nil {
		return "."
	}
	return "./" + filepath.ToSlash(rel)
}

// Root returns the root of the module that is tested, "." if there is none.
func Root() string {
	wd, err := os.Getwd()
	if err != nil {
		return "."
	}
	for root := wd; ; root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "go.mod")); err == nil {
			return root
		}
		if root == filepath.Dir(root) {
			return "."
		}
	}
}
