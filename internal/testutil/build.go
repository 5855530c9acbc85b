package testutil

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// BuildCommand builds the lockcluster command of the module in root, with more build flags,
// and copies it to the absolute path bin. It returns an error so that TestMain can call it.
//
// Unlike "go build", "go run" keeps the executable in the build cache, so it is linked once
// for all test packages. With -exec, it calls cp instead of the executable.
func BuildCommand(root, bin string, flags ...string) error {
	if err := os.MkdirAll(filepath.Dir(bin), 0o755); err != nil {
		return fmt.Errorf("build lockcluster: %w", err)
	}
	cmd := exec.Command("go", slices.Concat([]string{"run", "-exec=cp"}, flags, []string{"./cmd/lockcluster", bin})...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build lockcluster: %w\n%s", err, out)
	}
	return nil
}
