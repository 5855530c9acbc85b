// Package atlantistest drives the stock Atlantis binary through pull requests on a fake forge,
// with git and Terraform. A test reads like a pull request:
//
//	rig := atlantistest.New(t, atlantistest.Options{Automerge: true})
//	rig.StartAtlantis(atlantistest.RedisFlags(nodes.All[0].RESP)...)
//	pull := rig.Open("a")
//	pull.Expect("Ran Plan")
//	pull.Comment("atlantis apply").Expect("Apply complete")
//	rig.ExpectApplied(pull.Change("a"))
//	pull.ExpectMerged()
//
// To run Atlantis under another program, pass [Rig.Flags] and [Rig.Env] to [Rig.Start].
//
// Atlantis is built from the version pinned in tools/atlantis; LOCKCLUSTER_ATLANTIS names another
// binary. Without Terraform in PATH, or with LOCKCLUSTER_TERRAFORM=stand-in, a script stands in for
// it and the test logs that.
package atlantistest

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

// RepoName is the repository of every rig.
const RepoName = "acme/infra"

// patience limits every wait. It is sized for a loaded machine.
const patience = 2 * time.Minute

// Options configure a rig. The zero value is Atlantis's default workflow for the projects a and b.
type Options struct {
	Projects  []string // top-level directories, each a Terraform project
	Automerge bool
	Forge     fakeforge.Kind
	// RunSteps selects a custom workflow of only "run" steps. It starts no Terraform, so it is
	// fast. It writes no plan file: apply with "atlantis apply -d PROJECT", which checks for none.
	RunSteps bool
	// StandIn selects the script that stands in for Terraform. It writes and reads plan files too, and is much faster.
	StandIn bool
	// Hooks adds a pre-workflow hook to every command; see [Pull.HoldHook].
	Hooks bool
	// HookDelay makes that hook slow. It implies Hooks.
	HookDelay time.Duration
	// PolicyChecks adds the step [Policy] after each plan. It passes, and Atlantis comments "Ran Policy Check".
	PolicyChecks bool
	// Files are added to the base branch, replacing generated ones. An atlantis.yaml may define
	// workflows; their steps can run "rig-step plan" and "rig-step apply" (see [Rig.Hold]).
	Files fakeforge.Files
}

// Rig is a fake forge with one repository, and the Atlantis processes that serve it.
type Rig struct {
	Forge *fakeforge.Forge
	Repo  *fakeforge.Repo

	t    testing.TB
	dir  string
	opts Options

	mu        sync.Mutex // guards what follows
	processes []*Process
	pulls     []*Pull
	holds     []*Hold
	commits   int
}

// New starts the forge and creates the repository. Everything is stopped when the test ends; a
// failed test logs all comments and the end of each process's output.
func New(t testing.TB, opts Options) *Rig {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	r := &Rig{t: t, dir: t.TempDir(), opts: opts}
	var err error
	r.Forge, err = fakeforge.StartKind(filepath.Join(r.dir, "forge"), opts.Forge)
	r.check(err)
	t.Cleanup(r.stop)
	r.Repo, err = r.Forge.CreateRepo(RepoName, baseFiles(opts))
	r.check(err)
	r.installScripts()
	r.write("repos.yaml", serverConfig(opts))
	return r
}

// serverConfig returns the server-side configuration. Hooks and policy checks apply only to [RepoName].
func serverConfig(opts Options) string {
	config := `repos:
- id: /.*/
  allow_custom_workflows: true
  allowed_overrides: [workflow, repo_locks, plan_requirements, apply_requirements]
  policy_check: false
- id: /` + RepoName + "$/\n"
	if opts.Hooks || opts.HookDelay > 0 {
		config += fmt.Sprintf("  pre_workflow_hooks: [run: rig-step hook$PULL_NUM - && sleep %.3f]\n", opts.HookDelay.Seconds())
	}
	if opts.PolicyChecks {
		config += `  policy_check: true
  custom_policy_check: true
policies:
  policy_sets: [{name: rules, path: ., source: local}]
workflows:
  default:
` + policyStage
	}
	return config
}

const policyStage = `    policy_check:
      steps:
      - run: rig-step policy && echo "Policies passed"
`

const runStepsWorkflow = `workflows:
  run-steps:
    plan:
      steps:
      - run: rig-step plan && echo "Plan made"
    apply:
      steps:
      - run: rig-step apply && echo "Apply complete!"
` + policyStage

func baseFiles(opts Options) fakeforge.Files {
	if opts.Projects == nil {
		opts.Projects = []string{"a", "b"}
	}
	files := fakeforge.Files{}
	var config strings.Builder
	fmt.Fprintf(&config, "version: 3\nautomerge: %t\nprojects:\n", opts.Automerge)
	for _, project := range opts.Projects {
		files[project+"/main.tf"] = mainTF("base")
		fmt.Fprintf(&config, "- dir: %s\n", project)
		if opts.RunSteps {
			config.WriteString("  workflow: run-steps\n")
		}
	}
	files["atlantis.yaml"] = config.String() + runStepsWorkflow
	maps.Copy(files, opts.Files)
	return files
}

// Flags returns the flags of "atlantis server" for this rig, without a port or a locking database.
func (r *Rig) Flags(dataDir string) []string {
	flags := r.Forge.AtlantisFlags()
	if r.opts.PolicyChecks {
		flags = append(flags, "--enable-policy-checks")
	}
	return append(flags, "--data-dir="+dataDir, "--repo-config="+filepath.Join(r.dir, "repos.yaml"), "--tf-download=false")
}

// Env returns the complete environment of Atlantis. It inherits only PATH, so that no setting or
// proxy of the user applies.
func (r *Rig) Env() []string {
	return append(r.Forge.AtlantisEnv(),
		"PATH="+filepath.Join(r.dir, "bin")+string(os.PathListSeparator)+os.Getenv("PATH"),
		"HOME="+r.dir, "TMPDIR="+r.dir, "RIG_DIR="+r.dir, "GIT_CONFIG_NOSYSTEM=1", "CHECKPOINT_DISABLE=1")
}

// DataDir returns the path of a data directory, the same for the same name. It outlives the rig's processes.
func (r *Rig) DataDir(name string) string { return filepath.Join(r.dir, "data", name) }

// SendTo directs webhooks to the /events route of a base URL.
func (r *Rig) SendTo(url string) { r.Forge.SetWebhook(url + "/events") }

func (r *Rig) stop() {
	r.mu.Lock()
	processes, pulls, holds := slices.Clone(r.processes), slices.Clone(r.pulls), slices.Clone(r.holds)
	r.mu.Unlock()
	for _, p := range processes {
		p.Kill()
	}
	for _, h := range holds {
		h.Release()
	}
	r.Forge.Close()
	if !r.t.Failed() {
		return
	}
	for _, p := range processes {
		out := p.Output()
		r.t.Logf("output of %s (end):\n%s", p.Name, out[max(0, len(out)-6000):])
	}
	for _, pull := range pulls {
		for _, c := range pull.Forge.Comments() {
			r.t.Logf("#%d %s: %s", pull.Number, c.Author, c.Body)
		}
	}
}

// write writes an executable file below the rig's directory.
func (r *Rig) write(name, content string) {
	r.t.Helper()
	path := filepath.Join(r.dir, name)
	r.check(os.MkdirAll(filepath.Dir(path), 0o755))
	r.check(os.WriteFile(path, []byte(content), 0o755))
}

func (r *Rig) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}
