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

	"github.com/lockcluster/lockcluster/internal/fakeforge"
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

// Projects returns a version of projects. [Rig.Ran] names each as PROJECT@VERSION.
func Projects(version string, projects ...string) fakeforge.Files {
	files := fakeforge.Files{}
	for _, project := range projects {
		files[project+"/main.tf"] = mainTF(version)
	}
	return files
}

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
  trap 'rig-step interrupt; interrupted=1' INT
  rig-step plan &
  while kill -0 $! 2>/dev/null; do wait $! || :; done
  [ -z "$interrupted" ] || { echo "Error: operation canceled"; exit 1; }
  version=$(sed -n '1s/^# //p' main.tf) add=$(cat ./*.tf | grep -c ^resource || :) destroy=0
  while [ $# -gt 0 ]; do
    case $1 in
    -out) plan=$2 ;;
    -target=*) add=1 ;;
    -destroy) version=destroyed add=0 destroy=1 ;;
    esac
    shift
  done
  echo "$add $destroy $version" >"$plan"
  echo "Plan: $add to add, 0 to change, $destroy to destroy." ;;
apply)
  for plan; do :; done
  read -r add destroy version <"$plan"
  rig-step apply "$version"
  echo "Apply complete! Resources: $add added, 0 changed, $destroy destroyed." ;;
*) echo "the Terraform stand-in has no command $1" >&2; exit 1 ;;
esac
`

func (r *Rig) installScripts() {
	r.t.Helper()
	r.write("bin/rig-step", stepScript)
	terraform, err := exec.LookPath("terraform")
	if err != nil || r.opts.StandIn || os.Getenv("LOCKCLUSTER_TERRAFORM") == "stand-in" {
		r.t.Log("Terraform is not installed or not selected: a script stands in for it")
		r.opts.StandIn = true
		r.write("bin/terraform", standInScript)
		return
	}
	r.write("bin/terraform", wrapperScript)
	r.check(os.Symlink(terraform, filepath.Join(r.dir, "bin", "real-terraform")))
}

// StandIn reports whether a script stands in for Terraform.
func (r *Rig) StandIn() bool { return r.opts.StandIn }

// Step is a point in a project's workflow.
type Step string

// The steps that are recorded and can be held.
const (
	Plan   Step = "plan"   // the lock is taken; the plan file and the pull status are not yet written
	Policy Step = "policy" // the plan is stored; the result of its policy check is not
	Apply  Step = "apply"  // the change is made; the state and the pull status are not yet written
	// Interrupt is a SIGINT to the stand-in's plan, which fails when its [Plan] step has ended.
	Interrupt Step = "interrupt"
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
