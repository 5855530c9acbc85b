package agent_test

import (
	"maps"
	"net/http"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

func repoConfig(yaml string) fakeforge.Files {
	return fakeforge.Files{"atlantis.yaml": "version: 3\n" + yaml}
}

func joinFiles(parts ...fakeforge.Files) fakeforge.Files {
	files := fakeforge.Files{}
	for _, part := range parts {
		maps.Copy(files, part)
	}
	return files
}

// failsOnce is a workflow whose first apply fails.
const failsOnce = `
workflows:
  fails-once:
    apply:
      steps:
      - run: test -d '$STATE' || { mkdir -p '$STATE'; echo Quota exceeded; exit 1; }
      - apply
`

// commandScenarios need all commands, policy checks and the API.
var commandScenarios = []scenario{
	{name: "lifecycle", steps: []step{
		opens(edits("v1", "a"), "Ran Plan", "planned: a@v1"),
		discards("**discarded**", "locks: []"),
		says("atlantis plan", "planned: a@v1"),
		says("atlantis apply", "Apply complete!", "applied: a@v1"),
		closes("Locks and plans deleted", "locks: []"),
	}},
	{name: "apply-again", steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		says("atlantis apply", "applied: a@v1"),
		says("atlantis apply", "Ran Apply for 0 projects", "atlantis/apply: success"),
		says("atlantis version -d a", "Terraform v"),
		says("atlantis apply -d a", "Ran Apply"),
	}},
	{name: "push-and-unlock", steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		pushes(edits("v2", "a", "b"), "planned: a@v2", "planned: b@v2"),
		says("atlantis version", "Terraform v"),
		says("atlantis help", "Usage:"),
		says("atlantis plan --nonsense", "unknown flag"),
		says("Looks good to me"),
		says("atlantis unlock", "unlocked", "locks: []"),
		says("atlantis apply", "plan file is missing").differsBy(planEndsWithLock, "Ran Apply for 0 projects", "atlantis/apply: pending, 0/2"),
		says("atlantis plan -d b -- -destroy", "1 to destroy"),
		redelivers("1 to destroy").differsBy(webhookRunsOnce),
		says("atlantis apply -d b", "applied: b@destroyed"),
	}},
	{name: "reopen", steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		closes("locks: []"),
		says("atlantis plan", "closed pull requests"),
		sends("reopen", (*fakeforge.Pull).Reopen),
		says("atlantis plan", "planned: a@v1"),
		says("atlantis apply", "applied: a@v1"),
	}},
	{name: "no-projects", steps: []step{
		opens(fakeforge.Files{"README.md": "text"}, "atlantis/apply: success, 0/0"),
		says("atlantis plan", "Ran Plan for 0 projects"),
		says("atlantis apply", "Ran Apply for 0 projects"),
	}},
	{name: "discard-one", steps: []step{
		opens(edits("v1", "a", "b"), "Ran Plan for 2 projects"),
		discards("**discarded**"),
		says("atlantis apply -d a", "atlantis/apply: failure"),
		says("atlantis apply -d b", "applied: b@v1", "atlantis/apply: failure, 1/2").differsBy(planEndsWithLock, "atlantis/apply: pending, 1/2"),
	}},
	{name: "api", files: repoConfig("projects: [dir: a, dir: b]"), steps: []step{
		opens(edits("v1", "a", "b"), "planned: a@v1"),
		callsAPI("/api/plan", "response: 200", "planned: a@v1"),
		callsAPI("/api/apply", "response: 200", "applied: a@v1"),
		says("atlantis plan", "planned: b@v1"),
		says("atlantis apply -d b", "applied: b@v1"),
	}},
	{name: "cancel", server: "repo_locks: {mode: disabled}", steps: []step{
		opens(edits("v1", "a", "b"), "2/2 projects planned"),
		says("atlantis cancel", "Cancelled"),
		says("atlantis plan", "operation cancelled").differsBy(cancelStaysOnReplica, "2/2 projects planned"),
		says("atlantis plan", "2/2 projects planned").differsBy(cancelStaysOnReplica, "operation cancelled"),
	}},
	{name: "mistakes", files: edits("base", "b"), steps: []step{
		opens(joinFiles(edits("v1", "a"), repoConfig("projects: 7")), "Plan Error"),
		says("atlantis apply", "parsing atlantis.yaml").differsBy(cloneNeedsResult, "atlantis/apply: failure", "file does not exist"),
		pushes(repoConfig("projects: [dir: a, dir: b]"), "planned: a@v1"),
		says("atlantis apply -d b", "atlantis/apply: failure"),
		says("atlantis plan -d typo", "does not exist"),
		says("atlantis plan -p typo", "Plan Error"),
		says("atlantis apply -d a", "applied: a@v1"),
	}},
	{name: "older-lock", files: joinFiles(edits("base", "b"), repoConfig("automerge: true\nprojects: [dir: a, dir: b]")), steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		says("atlantis plan -d b", "planned: b@base"),
		pushes(edits("v2", "a"), "planned: a@v2"),
		says("atlantis apply", "applied: a@v2", "state: merged"),
	}},
	{name: "all-or-nothing", files: repoConfig("automerge: true\nprojects: [dir: a, dir: b]"), steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		opens(edits("v2", "a", "b"), "locked by", "not saved").onSecond(),
		says("atlantis apply", "state: merged"),
		says("atlantis plan", "2/2 projects planned").onSecond(),
		says("atlantis apply", "state: merged").onSecond(),
	}},
	{name: "artifacts", files: repoConfig(`projects: [{dir: a, workflow: build}]
workflows:
  build:
    plan:
      steps:
      - run: mkdir -p out/empty && cd out && echo code >'ü b' && chmod 500 'ü b' && ln 'ü b' hard && ln -s ../main.tf near && ln -s /bin/sh far
      - run: ln -s missing out/dangling && touch -t 200102030405 out/hard && echo '# edited' >>main.tf
    apply:
      steps:
      - run: find out -printf '%p %M %l\n' | sort && date -r out/hard && git status --short && git fetch -q origin && rig-step apply
`), steps: []step{
		opens(edits("v1", "a"), "1/1 projects planned"),
		says("atlantis apply -d a", "out/empty", "2001", "M main.tf", "applied: a@v1"),
	}},
	{name: "lock-conflict", steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		opens(edits("v2", "a", "b"), "locked by an unapplied plan from pull #1", "planned: b@v2").onSecond(),
		says("atlantis apply -d b", "applied: b@v2").onSecond(),
		closes("Locks and plans deleted"),
		says("atlantis plan -d a", "planned: a@v2").onSecond(),
		says("atlantis apply", "applied: a@v2").onSecond(),
	}},
	{
		name: "failed-plan",
		files: repoConfig(`projects: [{dir: a, workflow: checked}]
workflows: {checked: {plan: {steps: [run: "! grep broken main.tf", plan]}}}`),
		steps: []step{
			opens(edits("v1", "a"), "planned: a@v1"),
			pushes(edits("broken", "a"), "Plan Error", "locks: []"),
			says("atlantis apply", "atlantis/apply: failure"),
			pushes(edits("v2", "a"), "planned: a@v2"),
			says("atlantis apply", "applied: a@v2"),
		},
	},
	{name: "stale-plan", files: repoConfig("projects: [{dir: a, autoplan: {enabled: false}}]"), steps: []step{
		opens(edits("v1", "a"), "0/0"),
		says("atlantis plan", "planned: a@v1"),
		pushes(edits("v2", "a"), "0/0"),
		says("atlantis apply -d a", "atlantis/apply: failure"),
	}},
	{name: "failed-apply", files: repoConfig("projects: [{dir: a, workflow: fails-once}]" + failsOnce), steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		says("atlantis apply", "Quota exceeded", "atlantis/apply: failure"),
		says("atlantis apply", "applied: a@v1"),
	}},
	{name: "on-apply", files: repoConfig("projects: [{dir: a, workflow: fails-once, repo_locks: {mode: on_apply}}]" + failsOnce), steps: []step{
		opens(edits("v1", "a"), "planned: a@v1", "locks: []"),
		says("atlantis apply", "Quota exceeded", "#1 by developer"),
		says("atlantis plan", "planned: a@v1"),
		says("atlantis unlock", "unlocked", "locks: []"),
		says("atlantis plan", "planned: a@v1", "locks: []"),
		says("atlantis apply", "applied: a@v1", "#1 by developer"),
		opens(edits("v2", "a"), "planned: a@v2").onSecond(),
		says("atlantis apply", "locked by an unapplied plan from pull #1").onSecond(),
		closes("locks: []"),
		says("atlantis apply", "applied: a@v2").onSecond(),
	}},
	{name: "no-locks", files: repoConfig("projects: [{dir: a, repo_locks: {mode: disabled}}]"), steps: []step{
		opens(edits("v1", "a"), "planned: a@v1", "locks: []"),
		says("atlantis unlock", "unlocked"),
		says("atlantis apply", "applied: a@v1", "locks: []"),
	}},
	{
		name: "policies", server: "policy_check: true, custom_policy_check: true",
		files: repoConfig(`projects: [{dir: a, workflow: strict}]
workflows: {strict: {policy_check: {steps: [run: echo 1 failure]}}}`),
		steps: []step{
			opens(edits("v1", "a"), "atlantis/policy_check: failure"),
			says("atlantis apply", "atlantis/apply: failure"),
			says("atlantis approve_policies", "atlantis/policy_check: success"),
			says("atlantis approve_policies --clear-policy-approval", "atlantis/policy_check: failure"),
			says("atlantis approve_policies", "atlantis/policy_check: success"),
			says("atlantis apply", "applied: a@v1"),
		},
	},
	{name: "automerge", files: repoConfig("automerge: true\nprojects: [{name: a, dir: a}, {name: b, dir: b, depends_on: [a]}]"), steps: []step{
		opens(edits("v1", "a", "b"), "Ran Plan for 2 projects"),
		says("atlantis apply -p b", "dependencies"),
		says("atlantis apply -p a", "applied: a@v1"),
		says("atlantis apply", "applied: b@v1", "state: merged", "locks: []"),
	}},
	{name: "requirements", server: "apply_requirements: [approved, mergeable]", steps: []step{
		opens(edits("v1", "a"), "planned: a@v1"),
		says("atlantis apply", "must be approved"),
		requests(http.MethodPost, "/apply/lock", "response: 200").after(func(s *stage) { s.pull.Approve() }),
		says("atlantis apply", "is disabled"),
		requests(http.MethodDelete, "/apply/unlock", "response: 200"),
		says("atlantis apply", "applied: a@v1"),
	}},
	{name: "parallel", parallel: true, files: repoConfig("parallel_plan: true\nparallel_apply: true\nprojects: [dir: a, dir: b, dir: c]"), steps: []step{
		opens(edits("v1", "a", "b", "c"), "3/3 projects planned"),
		says("atlantis apply", "3/3 projects applied"),
	}},
	{
		name:   "generated-config",
		server: "pre_workflow_hooks: [run: sleep 1 && sh generate >atlantis.yaml], post_workflow_hooks: [run: sleep 1 && test -f atlantis.yaml]",
		files:  fakeforge.Files{"generate": `echo "version: 3"; echo projects:; for d in */; do echo "- {name: made-${d%/}, dir: $d}"; done`},
		steps: []step{
			opens(edits("v1", "a", "b"), "project: `made-a`", "project: `made-b`"),
			says("atlantis apply -p made-b", "applied: b@v1"),
			says("atlantis apply", "applied: a@v1", "2/2 projects applied"),
		},
	},
}

func advancesBase(files fakeforge.Files) func(*stage) {
	return func(s *stage) { noError(s.t, s.repo.Commit(files)) }
}

// mergeCheckout needs that checkout strategy.
var mergeCheckout = scenario{name: "undiverged", server: "apply_requirements: [undiverged]", steps: []step{
	opens(edits("v1", "a"), "1 to add"),
	says("atlantis apply", "must be rebased").after(advancesBase(fakeforge.Files{"a/more.tf": "resource \"terraform_data\" \"more\" {}\n"})),
	says("atlantis plan", "2 to add"),
	pushes(edits("v2", "a"), "2 to add"),
	says("atlantis apply", "2 added", "applied: a@v2"),
}}

// silence needs --silence-no-projects, as where several installations serve one repository.
var silence = scenario{name: "silence", files: repoConfig("projects: [dir: a]"), steps: []step{
	opens(edits("v1", "elsewhere"), "0/0"),
	says("atlantis apply", "atlantis/apply: success"),
	says("atlantis plan", "0/0"),
	says("atlantis apply", "atlantis/apply: success"),
}}

// sharedState keeps the state of project a outside the clone.
var sharedState = fakeforge.Files{"a/backend.tf": `terraform {
  backend "local" {
    path          = "$STATE/default.tfstate"
    workspace_dir = "$STATE"
  }
}
`}

// terraformScenarios need the real Terraform, [atlantistest.ProviderMirror] and OWN_CACHE.
var terraformScenarios = []scenario{
	{name: "workspaces", files: joinFiles(sharedState, repoConfig("projects: [{dir: a, workspace: staging}, {dir: a, workspace: prod}]")), steps: []step{
		opens(joinFiles(edits("v1", "a"), fakeforge.Files{"a/out.tf": `output "in" { value = terraform.workspace }`}), "2/2 projects planned"),
		says("atlantis apply -d a -w staging", `in = "staging"`, "applied: a@v1"),
		says("atlantis plan -d a -w staging", "No changes."),
		says("atlantis apply", `in = "prod"`, "atlantis/apply: success"),
	}},
	{name: "import-and-state-rm", files: sharedState, steps: []step{
		opens(edits("v1", "a"), "1 to add, 0 to change, 0 to destroy"),
		says("atlantis import -d a terraform_data.change existing", "Import successful!"),
		says("atlantis apply", "Ran Apply for 0 projects"),
		says("atlantis plan", "id=existing"),
		says("atlantis state rm -d a terraform_data.change", "Successfully removed 1"),
		says("atlantis plan", "1 to add, 0 to change, 0 to destroy"),
		says("atlantis apply", "applied: a@v1"),
	}},
	{name: "provider-cache", files: cachingWrapper, steps: []step{
		opens(edits("v1", "a"), "1 to add", "DIR/data/volume/providers/example.com"),
		says("atlantis apply", "applied: a@v1"),
		says("atlantis plan", "No changes."),
		pushes(edits("v2", "a"), "1 to add"),
		says("atlantis apply", "applied: a@v2"),
	}},
}

// cachingWrapper is a repository whose wrapper around Terraform has its own provider cache. The first plan prints the provider's location.
var cachingWrapper = joinFiles(sharedState, fakeforge.Files{
	"a/provider.tf": atlantistest.RequireProvider,
	"wrapper":       `export TF_PLUGIN_CACHE_DIR="$OWN_CACHE" TF_CLI_ARGS=-no-color; mkdir -p "$TF_PLUGIN_CACHE_DIR"; exec terraform "$@"`,
}, repoConfig(`projects: [{dir: a, workflow: wrapped}]
workflows:
  wrapped:
    plan:
      steps:
      - run: test -d .terraform || first=1; sh ../wrapper init >/dev/null && if [ "$first" ]; then readlink .terraform/providers/*/*/*/*/*; fi
      - run: sh ../wrapper plan -out "$PLANFILE"
    apply:
      steps:
      - run: sh ../wrapper apply "$PLANFILE"
`))
