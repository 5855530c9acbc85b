# lockcluster: what a developer types. A bare "make" lists the targets.
#
# Needed: Go 1.26 (see go.mod), make, git. "make test" installs what its tests
# need from Debian's packages when it may; other targets say what they miss.

SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO       ?= go
MODULE   := github.com/lockcluster/lockcluster
BIN      := $(CURDIR)/.bin
FUZZTIME ?= 60s
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
# How test results are shown; "testname" or "standard-verbose" show every test.
TESTFORMAT ?= standard-quiet
# More flags for go test, e.g. TESTFLAGS='-run TestX -count=1'.
TESTFLAGS ?=
# What to test, e.g. PKGS=./fsm/...; the nested modules only with the default
PKGS ?= ./...
# Packages, and parallel tests in each, that run at once. Most tests wait more than they compute.
TESTJOBS ?= $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) + 2)))

# Go files added after this commit must pass golangci-lint.
LINT_BASE := d3d6c7f
GOLANGCI_VERSION := v2.15.0
GOLANGCI = $(firstword $(wildcard $(BIN)/golangci-lint $(shell $(GO) env GOPATH)/bin/golangci-lint) $(BIN)/golangci-lint)

VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo devel)
COMMIT  := $(shell git rev-parse HEAD 2>/dev/null)
LDFLAGS := -X $(MODULE)/internal/buildinfo.version=$(VERSION) -X $(MODULE)/internal/buildinfo.commit=$(COMMIT)

# As where there is no C compiler, so that every "go build" finds what another has compiled.
export CGO_ENABLED ?= 0

# Modules of their own below the main one; each is tested where it exists.
NESTED := $(patsubst %/go.mod,%,$(wildcard compat/atlantis/go.mod bench/go.mod))

# The tests of bench/ compare with etcd. Built before them, it takes none of their time.
ETCD := (cd bench/etcd && $(GO) build -o $(BIN)/etcd go.etcd.io/etcd/server/v3)

# Stock Atlantis, for internal/atlantistest. It goes into Go's build cache, also before the tests.
BUILD_ATLANTIS := $(GO) -C tools/atlantis tool -n atlantis >/dev/null

# Helm and nfpm, for the long tests of deploy/. Likewise.
PACKAGERS := tools/helm.sh -exec=true; $(GO) -C tools/nfpm tool -n nfpm >/dev/null

# The modules that PKGS selects.
TESTED = . $(if $(filter ./...,$(PKGS)),$(NESTED))

# "make vet" runs vet. The timeouts below are per package, several times what two cores need.
TEST := $(BIN)/gotestsum --format $(TESTFORMAT) -- -vet=off
LONG := $(CURDIR)/tools/long-tests.sh

# Leaves the long tier out of the list of skipped tests, so that those that cannot run here stand out.
HIDE_LONG := sed '/^=== SKIP/{N;/long test: make test-all/{N;d;};}'

# The concurrent packages: all but those whose tests are sequential or only drive other processes.
SEQUENTIAL := fsm|fsm/command|compat|compat/bridge|cmd/lockcluster|deploy/.*|internal/(archtest|atlantistest|boltfile|e2e|history)
CONCURRENT = $(shell $(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(PKGS) | grep -vxE '$(MODULE)/($(SEQUENTIAL))')

# The packages whose quick tests take longest. They start first.
SLOWEST = $(if $(filter ./...,$(PKGS)),./migration/controller ./cluster ./backends)

# The race detector needs cgo.
RACE := CGO_ENABLED=1 $(TEST) -race -exec "'$(CURDIR)/tools/race-exec.sh'"

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## (.*)/\1\t\2/' \
	  | while IFS=$$'\t' read -r t h; do printf '  %-14s %s\n' "$$t" "$$h"; done

## building

.PHONY: build
build: ## build the lockcluster binary into the current folder
	$(GO) build -ldflags '$(LDFLAGS)' -o lockcluster ./cmd/lockcluster

.PHONY: build-macos
build-macos: ## check that the main module and its tests compile for macOS
	GOOS=darwin GOARCH=arm64 $(GO) list -export -test $$($(GO) list ./... | grep -v /internal/e2e$$) >/dev/null # its tests need Linux
	GOOS=darwin GOARCH=arm64 $(GO) build -o /dev/null ./cmd/lockcluster

.PHONY: dist
dist: ## build archives, deb and rpm packages and checksums for PLATFORMS into dist/
	GOFLAGS="$$($(GO) env GOFLAGS) -trimpath" tools/dist.sh dist '$(VERSION)' $(PLATFORMS)

.PHONY: dev
dev: ## build, then run three nodes on this machine until Ctrl-C
	@echo "building lockcluster; the first time this takes a minute or two ..."
	@$(MAKE) --no-print-directory build
	@exec ./lockcluster dev

.PHONY: demo
demo: ## run two Atlantis replicas and a fake GitHub on this machine: plan, kill the owner, apply
	@echo "building lockcluster and Atlantis; the first time this takes several minutes ..."
	@$(GO) build -o $(BIN)/ ./cmd/lockcluster ./deploy/demo
	@atlantis=$${LOCKCLUSTER_ATLANTIS:-$$($(GO) -C tools/atlantis tool -n atlantis)}; exec $(BIN)/demo $(BIN)/lockcluster "$$atlantis"

.PHONY: proto
proto: tools ## regenerate the protobuf code (needs protoc 3.21: apt-get install protobuf-compiler)
	tools/proto.sh $(BIN) .

.PHONY: docs
docs: ## regenerate docs/reference from the commands, settings and metrics
	LOCKCLUSTER_TEST_WRITE_DOCS=1 $(GO) test -count=1 -run '^TestReference' ./cmd/lockcluster/internal/cli ./cmd/lockcluster/internal/node ./agent/internal/web

# Helm reads only the chart's own directory, and a link does not survive every checkout or copy.
.PHONY: chart
chart: ## regenerate the Helm chart's alert rules from deploy/prometheus
	{ echo '# Code generated by "make chart". DO NOT EDIT.'; cat deploy/prometheus/alerts.yml; } >deploy/helm/files/alerts.yml

.PHONY: image
image: ## build the container image (needs a registry for the Go builder image)
	docker build -f deploy/compose/Dockerfile --build-arg VERSION=$(VERSION) -t lockcluster:local .

## testing

.PHONY: test
test: test-deps $(BIN)/gotestsum ## run the quick tests of every package; as root on Debian, install what they need
	@[ '$(PKGS)' != ./... ] || { echo "== building Atlantis; the first time this takes several minutes"; $(BUILD_ATLANTIS); }
	@failed=0; for m in $(TESTED); do echo "== quick tests of module $$m"; \
	  (cd $$m && $(TEST) -short -p $(TESTJOBS) -parallel $(TESTJOBS) -timeout 15m $(TESTFLAGS) $$([ $$m = . ] && echo $(SLOWEST) || echo -count=1) $(PKGS)) \
	  | $(HIDE_LONG) || failed=1; done; exit $$failed

# internal/e2e takes longest, so it starts first. agent starts last: its many processes would starve the nodes of e2e.
.PHONY: test-long
test-long: $(BIN)/gotestsum ## run only the long tests
	@tools/test-deps.sh long
	@[ '$(PKGS)' != ./... ] || { echo "== building Atlantis, etcd, Helm and nfpm"; $(BUILD_ATLANTIS); $(ETCD); $(PACKAGERS); }
	@failed=0; for m in $(TESTED); do pkgs=$$(cd $$m && $(LONG) packages $(PKGS)); [ -n "$$pkgs" ] || continue; \
	  echo "== long tests of module $$m"; \
	  (cd $$m && $(TEST) -exec "'$(LONG)' exec" -parallel $(TESTJOBS) -timeout 60m $(TESTFLAGS) $$(grep /e2e$$ <<<"$$pkgs") $$(grep -v /agent$$ <<<"$$pkgs") $$pkgs) \
	  || failed=1; done; exit $$failed
	@[ '$(PKGS)' != ./... ] || $(TEST) -tags lockcluster_broken -run '^TestBrokenShadow$$' ./fsm/state

.PHONY: test-all
test-all: test ## run the quick tests, then the long tests
	@$(MAKE) --no-print-directory test-long

.PHONY: test-deps
test-deps: ## install the programs that the quick tests need, or say what is missing
	@tools/test-deps.sh

.PHONY: race
race: $(BIN)/gotestsum ## run all tests of the main module under the race detector (needs a C compiler)
	$(RACE) -timeout 60m $(TESTFLAGS) $(PKGS)

.PHONY: race-quick
race-quick: $(BIN)/gotestsum ## run the quick tests of the concurrent packages under the race detector
	@$(RACE) -short -timeout 30m $(TESTFLAGS) $(SLOWEST) $(CONCURRENT) | $(HIDE_LONG)

# Compiles for race-quick without running anything.
.PHONY: race-build
race-build:
	@CGO_ENABLED=1 $(GO) list -race -export -test $(CONCURRENT) >/dev/null

.PHONY: fuzz
fuzz: ## run every fuzz target, FUZZTIME each (default 60s)
	tools/fuzz.sh $(FUZZTIME)

.PHONY: e2e
e2e: test-deps $(BIN)/gotestsum ## run the tests on real processes only
	@pkgs=$$($(GO) list ./internal/e2e/... ./cmd/... 2>/dev/null); \
	  $(TEST) -count=1 -timeout 40m $(TESTFLAGS) $$pkgs

.PHONY: race-atlantis
race-atlantis: test-deps ## race Atlantis's own code on two nodes and on plain Redis, cut its links, kill nodes (about 15 minutes)
	cd compat/atlantis && LOCKCLUSTER_RACE_KEYS=20000 LOCKCLUSTER_LATE_RUNS=200 LOCKCLUSTER_PAIRS=100000 LOCKCLUSTER_CLUSTER_ADDRESSES=1 \
	  $(GO) test -count=1 -timeout 30m -v -run 'Race|ClusterMode|NodeDies|Late|Pool' ./wire

.PHONY: chaos
chaos: test-deps ## cut, pause and kill nodes in every mode, fill their disks, damage their files; 1 M requests checked
	@mkdir -p $(BIN)/chaos # what a failed run leaves to look at
	LOCKCLUSTER_CHAOS_REQUESTS=1000000 LOCKCLUSTER_KILLS=50 LOCKCLUSTER_KILLS_ALL=20 LOCKCLUSTER_TRANSFERS=20 LOCKCLUSTER_DISKS_FULL=20 LOCKCLUSTER_HANDOFFS=100000 \
	  LOCKCLUSTER_EVENTS=1000000 LOCKCLUSTER_CLOCK_STEPS=500 \
	  $(GO) test -count=1 -timeout 180m -v -artifacts -outputdir $(BIN)/chaos -run '^Test(Chaos|Clocks|Cuts|Kill|Transfer|DisksFull|Watcher)' ./internal/e2e
	LOCKCLUSTER_DAMAGES=200 $(GO) test -count=1 -timeout 60m -v -run TestDamagedNode ./cluster

.PHONY: agent-chaos
agent-chaos: test-deps ## kill, freeze and update replicas and nodes under 20 pull requests; trace the ends of commands; 10,000 unlocks through a faulty proxy
	@mkdir -p $(BIN)/agent-chaos # what a failed run leaves to look at
	LOCKCLUSTER_HISTORIES=100000 $(GO) test -count=1 -timeout 60m -v -run '^TestSimulation$$' ./agent/internal/rules
	LOCKCLUSTER_AGENT_UNLOCKS=10000 $(GO) test -count=1 -timeout 60m -v -run '^Test(ChaosUnlocks|LostQuorum|PlanAndApplyAcrossModes)' ./agent
	LOCKCLUSTER_FULL=1 LOCKCLUSTER_AGENT_PULLS=20 $(GO) test -count=1 -timeout 60m -v \
	  -run '^Test(Queue|RollingRestartKeepsPlans|RollingUpdateFromRelease|EveryEndedPlanSurvives)' ./agent # with real Terraform
	LOCKCLUSTER_AGENT_PULLS=12 LOCKCLUSTER_AGENT_COMMANDS=400 \
	  $(GO) test -count=1 -timeout 60m -v -artifacts -outputdir $(BIN)/agent-chaos -run '^TestNoCommandEndsEarly' ./agent
	for carry in '' 1; do LOCKCLUSTER_AGENT_CARRY=$$carry LOCKCLUSTER_AGENT_PULLS=20 LOCKCLUSTER_AGENT_COMMANDS=200 LOCKCLUSTER_AGENT_FAULTS=30 \
	  $(GO) test -count=1 -timeout 90m -v -artifacts -outputdir $(BIN)/agent-chaos -run '^TestChaos(Kills|Rolling)' ./agent; done

# Without these programs the test would skip scenarios, and pass.
.PHONY: differential
differential: ## compare pull requests under two agents with Atlantis alone; ATLANTIS=/path selects your binary
	@command -v terraform >/dev/null && command -v git >/dev/null && unshare -rm true || \
	  { echo "cannot compare: this needs terraform and git in PATH, and a Linux that permits 'unshare -rm'" >&2; exit 1; }
	@atlantis=$${ATLANTIS:-$${LOCKCLUSTER_ATLANTIS:-$$($(GO) -C tools/atlantis tool -n atlantis)}}; \
	  found=$$(command -v "$$atlantis") || { echo "cannot compare: $$atlantis is no program: set ATLANTIS to the path of yours" >&2; exit 1; }; \
	  "$$found" version; $(GO) version -m "$$found" 2>/dev/null | awk '$$1 == "mod" { print "built from", $$2, $$3 }' || true; \
	  LOCKCLUSTER_ATLANTIS=$$(realpath -s "$$found") $(GO) test -vet=off -count=1 -timeout 60m -v -run '^TestDifferential' $(TESTFLAGS) ./agent

.PHONY: agent-bench
agent-bench: ## measure the agent on busy replicas: webhooks, memory, 1,500 locks, copies, moves, the queue and replies
	$(GO) test -timeout 60m -run '^$$' -benchtime 1x -bench '^Benchmark(Webhooks|Memory)$$' ./agent
	$(GO) test -timeout 60m -run '^$$' -benchtime 5x -bench '^BenchmarkManyLocks$$' ./agent
	$(GO) test -timeout 60m -run '^$$' -benchtime 11x -bench '^Benchmark(CopyAndMove|QueueHandoff|Reply)$$' ./agent

.PHONY: migration
migration: test-deps ## move between two lock systems 500 times, crash at every step 20 times, depose 20 leaders (takes hours)
	LOCKCLUSTER_SWITCHES=500 LOCKCLUSTER_SWITCH_LOCKS=10000 LOCKCLUSTER_STEP_CRASHES=20 LOCKCLUSTER_STEP_CLIENTS=50 LOCKCLUSTER_DEPOSED=20 \
	  LOCKCLUSTER_GRADUAL_LOCKS=1000 LOCKCLUSTER_GRADUAL_RACES=1000 \
	  $(GO) test -count=1 -timeout 12h -v \
	  -run 'SwitchUnderLoad|CrashAtEveryStep|Deposed|Shadow|Gradual|Rollback' ./internal/e2e
	LOCKCLUSTER_SWITCH_LOSSES=504 $(GO) test -count=1 -timeout 3h -v -run SwitchWithLeaderLost ./migration/controller

.PHONY: security
security: test-deps ## attack each port, exchange keys and tokens 20 times under load, compare the audit log with 130,000 requests
	LOCKCLUSTER_EXCHANGES=20 LOCKCLUSTER_AUDITED=130000 LOCKCLUSTER_IDLE=10000 \
	  $(GO) test -count=1 -timeout 180m -v -run '^Test(Exchange|Insecure|Audit|Attacks|Idle)' ./internal/e2e

.PHONY: waits
waits: ## try a million wait graphs, queue events, batches and events of the lock rules (about 15 minutes)
	LOCKCLUSTER_WAITS=1000000 $(GO) test -count=1 -timeout 120m -v -run 'DeadlocksEqual|NobodyWaits|BatchesAre|EventsOnce' ./fsm

.PHONY: compose-smoke
compose-smoke: ## test the Compose files: kill a node and a replica, and cut over from an atlantis.db
	LOCKCLUSTER_NEED_DOCKER=1 $(GO) test -count=1 -v -timeout 20m ./deploy/compose/...

.PHONY: bench
bench: ## measure our servers beside etcd, Redis and bbolt (module bench/; takes long)
	@test -f bench/go.mod || { echo "there is no module bench/ yet" >&2; exit 1; }
	$(MAKE) -C bench

## checking

.PHONY: check
check: vet tidy-check arch ## what can be checked in a few minutes without installing anything

.PHONY: verify
verify: check fmt-check lint proto-check api-check ## every check that changes nothing, without the tests

.PHONY: tidy-check
tidy-check: ## check that go.mod and go.sum list what the code needs
	@for m in . $(NESTED) bench/etcd tools tools/atlantis tools/helm tools/nfpm; do $(GO) -C $$m mod tidy -diff || { echo "$$m: run go mod tidy" >&2; exit 1; }; done

.PHONY: fix
fix: proto docs chart fmt ## every repair: generated code, modern Go, formatting
	$(GO) fix ./...

.PHONY: fmt
fmt: $(BIN)/gofumpt ## format all Go code; what is generated stays as it is
	@$(BIN)/gofumpt -w .

.PHONY: fmt-check
fmt-check: $(BIN)/gofumpt ## list Go files that "make fmt" would change
	@bad=$$($(BIN)/gofumpt -l .); \
	  [ -z "$$bad" ] || { echo "not formatted (run make fmt):"; echo "$$bad"; exit 1; } >&2

.PHONY: vet
vet: ## run go vet, in the nested modules too
	$(GO) vet ./...
	@for m in $(NESTED); do (cd $$m && $(GO) vet ./...) || exit 1; done

.PHONY: arch
arch: ## check the import rules, file sizes and the purity of fsm
	$(GO) test -count=1 ./internal/archtest

.PHONY: lint
lint: lint-go lint-scripts ## run all linters (installs golangci-lint into .bin once, which takes long)

.PHONY: lint-go
lint-go: $(GOLANGCI)
	@$(GOLANGCI) version | grep -q 'version $(patsubst v%,%,$(GOLANGCI_VERSION)) ' || \
	  echo "$(GOLANGCI) is not $(GOLANGCI_VERSION); its findings may differ" >&2
	$(GOLANGCI) config verify
	$(GOLANGCI) run ./...

.PHONY: lint-new
lint-new: $(GOLANGCI) ## run golangci-lint on the Go files added after LINT_BASE, in every module
	tools/lint-new.sh $(GOLANGCI) $(LINT_BASE)

.PHONY: lint-scripts
lint-scripts:
	@for t in shellcheck yamllint; do command -v $$t >/dev/null || \
	  { echo "$$t is missing: apt-get install $$t" >&2; exit 1; }; done
	shellcheck $$(git ls-files --cached --others --exclude-standard '*.sh' .ci/run)
	git ls-files --cached --others --exclude-standard '*.yml' '*.yaml' | grep -vE '/testdata/|^deploy/helm/templates/' | xargs -r yamllint -s -d '{extends: default, rules: {document-start: disable, line-length: {max: 140}, truthy: {check-keys: false}, comments: {min-spaces-from-content: 1}}}'

.PHONY: proto-check
proto-check: tools ## check that the committed protobuf code is what its sources give
	@tmp=$$(mktemp -d); trap 'rm -rf "$$tmp"' EXIT; tools/proto.sh $(BIN) "$$tmp"; \
	  bad=0; while read -r f; do cmp -s "$$tmp/$$f" "$$f" || { echo "$$f is not what its source gives: run make proto" >&2; bad=1; }; \
	  done < <(cd "$$tmp" && find . -name '*.go' | sed 's,^\./,,' | sort); exit $$bad

.PHONY: api-check
api-check: $(BIN)/apidiff ## check that the public Go modules are compatible with every release (needs the git history)
	@tools/api-check.sh $(BIN)

## tools: pinned in tools/go.mod, built into .bin

.PHONY: tools
tools: $(BIN)/gofumpt $(BIN)/protoc-gen-go $(BIN)/protoc-gen-go-grpc $(BIN)/gotestsum $(BIN)/benchstat

$(BIN)/apidiff:            TOOL := golang.org/x/exp/cmd/apidiff
$(BIN)/gofumpt:            TOOL := mvdan.cc/gofumpt
$(BIN)/gotestsum:          TOOL := gotest.tools/gotestsum
$(BIN)/benchstat:          TOOL := golang.org/x/perf/cmd/benchstat
$(BIN)/protoc-gen-go:      TOOL := google.golang.org/protobuf/cmd/protoc-gen-go
$(BIN)/protoc-gen-go-grpc: TOOL := google.golang.org/grpc/cmd/protoc-gen-go-grpc
$(BIN)/apidiff $(BIN)/gofumpt $(BIN)/gotestsum $(BIN)/benchstat $(BIN)/protoc-gen-go $(BIN)/protoc-gen-go-grpc: tools/go.mod tools/go.sum
	@mkdir -p $(BIN)
	@GOBIN=$(BIN) $(GO) -C tools install $(TOOL)
	@touch $@

$(BIN)/golangci-lint:
	@echo "installing golangci-lint $(GOLANGCI_VERSION) into .bin; this takes several minutes, once"
	GOBIN=$(BIN) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_VERSION)

.PHONY: clean
clean: ## remove what make built
	rm -rf $(BIN) lockcluster dist
