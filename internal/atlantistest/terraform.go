package atlantistest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// mainTF returns a project that needs no provider and whose apply records its version.
func mainTF(version string) string {
	return fmt.Sprintf(`# %[1]s
resource "terraform_data" "change" {
  triggers_replace = "%[1]s"
  provisioner "local-exec" {
    command = "rig-step apply %[1]s"
  }
}
`, version)
}

// stepScript records "PROJECT@VERSION" for a step, and waits while the step is held. The version
// defaults to the one that is checked out.
const stepScript = `#!/bin/sh
project=${PWD##*/}
echo "$project@${2:-$(sed -n '1s/^# //p' main.tf)}" >>"$RIG_DIR/$1.log"
hold=$RIG_DIR/holds/$1-$project
if mkdir "$hold/reached" 2>/dev/null; then
  while [ -d "$hold" ]; do sleep 0.05; done
fi
`

// wrapperScript adds the plan step to Terraform. The apply step is a provisioner.
const wrapperScript = `#!/bin/sh
[ "$1" != plan ] || rig-step plan
exec "$RIG_DIR/bin/real-terraform" "$@"
`

// standInScript implements the Terraform commands of Atlantis's default workflow.
const standInScript = `#!/bin/sh
set -e
case $1 in
version) echo "Terraform v1.11.4" ;;
workspace) echo default ;;
init) ;;
plan)
  rig-step plan
  while [ "$1" != -out ]; do shift; done
  sed -n '1s/^# //p' main.tf >"$2"
  echo "Plan: 1 to add, 0 to change, 0 to destroy." ;;
apply)
  for plan; do :; done
  version=$(cat "$plan")
  rig-step apply "$version"
  echo "Apply complete! Resources: 1 added, 0 changed, 0 destroyed." ;;
*) echo "the Terraform stand-in has no command $1" >&2; exit 1 ;;
esac
`

func (r *Rig) installScripts() {
	r.t.Helper()
	r.write("bin/rig-step", stepScript)
	terraform, err := exec.LookPath("terraform")
	if err != nil || os.Getenv("LOCKCLUSTER_TERRAFORM") == "stand-in" {
		r.t.Log("Terraform is not installed or not selected: a script stands in for it")
		r.write("bin/terraform", standInScript)
		return
	}
	r.write("bin/terraform", wrapperScript)
	r.check(os.Symlink(terraform, filepath.Join(r.dir, "bin", "real-terraform")))
}

// Step is a point in a project's workflow.
type Step string

// The steps that are recorded and can be held.
const (
	Plan  Step = "plan"  // the lock is taken; the plan file and the pull status are not yet written
	Apply Step = "apply" // the change is made; the state and the pull status are not yet written
)

// Ran returns the changes for which a step has started, in order, each as [Pull.Change] names it.
func (r *Rig) Ran(step Step) []string {
	r.t.Helper()
	log, err := os.ReadFile(filepath.Join(r.dir, string(step)+".log"))
	if !errors.Is(err, fs.ErrNotExist) {
		r.check(err)
	}
	return strings.Fields(string(log))
}

// ExpectApplied fails the test unless exactly these changes have been applied, in this order.
func (r *Rig) ExpectApplied(changes ...string) {
	r.t.Helper()
	if got := r.Ran(Apply); !slices.Equal(got, changes) {
		r.t.Fatalf("applied %q, want %q", got, changes)
	}
}

// Hold stops one run of a step.
type Hold struct {
	rig *Rig
	dir string
}

// Hold stops the next run of a project's step until [Hold.Release]. Later runs pass.
func (r *Rig) Hold(step Step, project string) *Hold {
	r.t.Helper()
	h := &Hold{rig: r, dir: filepath.Join(r.dir, "holds", string(step)+"-"+project)}
	r.check(os.MkdirAll(h.dir, 0o755))
	return h
}

// Wait waits until a run has reached the hold.
func (h *Hold) Wait() {
	h.rig.t.Helper()
	testutil.WaitFor(h.rig.t, patience, func() error {
		_, err := os.Stat(filepath.Join(h.dir, "reached"))
		return err
	})
}

// Release lets the run continue.
func (h *Hold) Release() {
	h.rig.t.Helper()
	h.rig.check(os.RemoveAll(h.dir))
}

// held returns the number of runs that are stopped at a hold.
func (r *Rig) held() int {
	reached, _ := fs.Glob(os.DirFS(r.dir), "holds/*/reached")
	return len(reached)
}
