# "make help" lists the targets. None of them is needed to build or use Rondo:
# CGO_ENABLED=0 go build ./cmd/rondo does that. docs/testing.md describes the test levels.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Tests that run in real time must not compete with each other for the processors.
.NOTPARALLEL:

GO       ?= go
TOOL      = $(GO) tool -modfile=internal/tools/go.mod
TSC      ?= tsc
MKDOCS   ?= /usr/bin/mkdocs
PYTHON   ?= /usr/bin/python3
FUZZTIME ?= 30s
ROUNDS   ?= 5
KEYS     ?= 8000000
BENCH    ?= .
DURATION ?= 45m

# What stress runs (PACKAGES also limits the target packages), how often, and its longest pause.
# 60 runs find a failure rate of 5 % in 95 % of the cases.
PACKAGES ?= ./...
RUN      ?= .
TAGS     ?=
EFFORT   ?= quick
COUNT    ?= 60
PAUSE    ?= 100ms

# The cluster sizes of bench-scale.
SIM_NODES ?= 60
PROCESSES ?= 30

# The parts of test-full and test-system run at full effort by default. race always runs at quick effort.
RONDO_EFFORT ?= full
TEST          = RONDO_EFFORT=$(RONDO_EFFORT) $(GO) test -count=1 -vet=off -timeout $(TIMEOUT)
SYSTEM_TEST   = $(TEST) -tags system -v
TIMEOUT      ?= 30m

.PHONY: help
help:
	@grep -hE '^([a-z0-9-]+:.*)?## ' $(MAKEFILE_LIST) | sed -E 's/^## /\n/; s/^(.*):.*## /  \1\t/' | expand -t 18

## Build

.PHONY: build
build: ## build the static binary, bin/rondo
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/rondo ./cmd/rondo

.PHONY: image
image: ## build the container image rondo:latest, without pulling anything
	$(GO) run ./deploy/dist -image bin/image.tar
	docker load -i bin/image.tar

.PHONY: dist
dist: ## build a release in dist/; needs tsc, python3-build, python3-wheel. TAG=v0.1.0 checks the version, REPOSITORY=OWNER/NAME names the image
	$(GO) run ./deploy/dist -out dist -git-tag "$${TAG:-}" $${REPOSITORY:+-repository "$$REPOSITORY"}

.PHONY: version
version: ## prepare the source for the release TAG=v0.1.0: its version, manifests, documentation and changelog
	$(GO) run ./deploy/dist -prepare "$${TAG:?name the release, as in TAG=v0.1.0}"

.PHONY: rename
rename: ## move the source to REPOSITORY=OWNER/NAME on GitHub: its module paths, links and image names
	$(GO) run ./deploy/dist -rename "$${REPOSITORY:?name the repository, as in REPOSITORY=OWNER/NAME}"
	git ls-files '*go.mod' | xargs -n1 $(GO) mod edit -fmt
	$(MAKE) fmt

.PHONY: docs
docs: ## regenerate the reference pages for commands, settings and metrics, then build the site
	$(GO) test ./cmd/rondo/cli -run TestReferencePages -rewrite
	$(GO) test ./node -run TestMetricsPage -rewrite
	$(MAKE) site

.PHONY: site
site: ## build the documentation site in bin/site, and check its links, diagrams and search; needs the packages in CONTRIBUTING.md
	@type $(firstword $(MKDOCS)) plantuml dot node > /dev/null || { echo 'run "apt-get install mkdocs-material python3-markdown-it plantuml graphviz fonts-liberation nodejs"' >&2; exit 1; }
	PYTHONDONTWRITEBYTECODE=1 $(MKDOCS) build --strict --config-file internal/tools/site/mkdocs.yml
	node internal/tools/site/search_test.mjs

.PHONY: screenshots
screenshots: ## retake docs/console.png and the other pictures of the console; needs chromium, fonts-inter
	cd internal/test/browser && $(SYSTEM_TEST) -run '^Test(Play|Console)$$/^(table|siblings)$$' . -docs

.PHONY: manifests
manifests: ## regenerate the Kubernetes manifests from the Helm chart, and the chart's alerts and README
	$(GO) -C internal/tools/kubernetes run . generate

GOLDEN_DATA = internal/test/golden/testdata
GOLDEN = $(shell sed -n 's/^const Release = "\(.*\)"$$/\1/p' node/version.go)-directory$(shell sed -n 's/^[[:space:]]Format = //p' storage/engine/directory/directory.go)-backup$(shell sed -n 's/^[[:space:]]manifestFormat = //p' cluster/backup/backup.go)

.PHONY: golden
golden: ## record a new release or stored format, which all later builds must keep
	@if [ -e $(GOLDEN_DATA)/$(GOLDEN) ] || grep -qF ' $(GOLDEN)/' $(GOLDEN_DATA)/SHA256SUMS; then echo "$(GOLDEN) is already recorded, and is never recorded again: raise the format, or run make version" >&2; exit 1; fi
	@output=$$(mktemp -d); trap 'rm -rf "$$output"' EXIT; \
	GOLDEN_OUTPUT=$$output $(GO) test -count=1 -vet=off -run '^TestGolden' $$(git ls-files -co --exclude-standard '*golden_test.go' | xargs -n1 dirname | sort -u | sed 's|^|./|'); \
	cd $(GOLDEN_DATA); mkdir $(GOLDEN); cp -R "$$output"/. $(GOLDEN); sha256sum $(GOLDEN)/*.zip >> SHA256SUMS; echo "wrote $(GOLDEN_DATA)/$(GOLDEN)"

.PHONY: clean
clean: ## remove what make has built
	rm -rf bin dist

## Static checks

.PHONY: fmt
fmt: ## format the Go code
	$(TOOL) gofumpt -l -w .

.PHONY: vet
vet: ## check formatting, and run go vet
	@files=$$($(TOOL) gofumpt -l .); if [ -n "$$files" ]; then printf 'not formatted; run make fmt:\n%s\n' "$$files"; exit 1; fi
	$(GO) vet -tags system,replay ./...

.PHONY: lint
lint: vet lint-new lint-js lint-clients ## vet, lint-new, lint-js and lint-clients; staticcheck, types on macOS and Windows, the Helm chart
	$(TOOL) staticcheck -tags system,replay ./...
	$(GO) -C internal/tools run ./typecheck ../.. darwin windows
	$(GO) -C internal/tools/kubernetes test -count=1 -vet=off .
	$(GO) -C internal/tools vet ./replay
	$(GO) -C internal/tools test ./scaled
	$(GO) -C internal/test/browser vet .
	$(GO) -C internal/test/dynamodb vet .
	$(GO) -C internal/test/openapi vet ./...

.PHONY: lint-new
lint-new: ## lint the files added since the first release; needs the Git history, flake8, eslint, tsc, shellcheck
	PYTHON='$(PYTHON)' TSC='$(TSC)' internal/tools/lint/new-files

# test/types.ts is a test of the published declarations, which only the compiler can run.
.PHONY: lint-clients
lint-clients: ## check the types in the source of the Python and TypeScript clients; needs mypy, tsc
	cd client/python && $(PYTHON) -m mypy --strict --cache-dir=/dev/null
	cd client/typescript && $(TSC) --strict -p . && $(TSC) --strict -p test

.PHONY: lint-js
lint-js: ## check the console's JavaScript for undefined names, wrong imports and unused code; needs tsc
	@command -v $(firstword $(TSC)) > /dev/null || { echo 'tsc is missing: run "apt-get install node-typescript" or "npm install -g typescript@4.8"' >&2; exit 1; }
	$(TSC) -p httpapi/web/jsconfig.json

# Not part of lint, because actionlint takes half a minute to compile and the workflows rarely change.
.PHONY: lint-workflows
lint-workflows: ## check the workflows in .github
	$(TOOL) actionlint -shellcheck= -pyflakes=

.PHONY: vulncheck
vulncheck: ## report known vulnerabilities in code that Rondo calls; needs vuln.go.dev, or VULNDB=URL
	$(TOOL) govulncheck $(if $(VULNDB),-db $(VULNDB)) ./...

# "go list -export" compiles without linking.
.PHONY: modules
modules: ## compile the other Go modules, with their tests and tools
	@for module in $$(find internal -name go.mod -exec dirname {} \;); do \
		echo "compiling $$module"; \
		if [ -n "$$($(GO) -C $$module list ./... 2> /dev/null)" ]; then $(GO) -C $$module list -tags system -test -export ./... > /dev/null; fi; \
		if grep -q '^tool ' $$module/go.mod; then $(GO) -C $$module list -export tool > /dev/null; fi; \
	done

.PHONY: check
check: lint test ## lint and the quick tests

.PHONY: check-changed
check-changed: ## the checks that your changes since origin/main, or BASE=REVISION, can affect: run this before you push
	@arguments=$$(.ci/changed | .ci/affected); \
	IFS=$$'\n'; set -x; $(MAKE) $$arguments

## Test levels

.PHONY: test
test: ## level 1: every package, with a sample of the seeds; needs only Go
	$(GO) test ./...

.PHONY: test-full
test-full: test packages sim planted race ## level 2: all seeds, planted bugs, the race detector; needs a C compiler

.PHONY: test-system
test-system: e2e faults upgrade-test clients conformance dynamodb openapi deploy-test browser burst ## level 3: real processes, faults, containers, releases, the clients, the AWS SDKs, the browser

.PHONY: test-nightly
test-nightly: ## levels 2 and 3 with the most seeds and the largest data sets; takes hours
	$(MAKE) test-full test-system RONDO_EFFORT=nightly TIMEOUT=6h RACE_SLOW_TESTS=true SYSTEM_GOMAXPROCS=

.PHONY: soak
soak: ## mixed workloads under faults for DURATION, with results in bin/soak; needs root, ip, nft
	rm -rf bin/soak
	$(GO) test -tags system -count=1 -vet=off -v -timeout 0 -run '^TestSoak$$' ./internal/test/faults -soak=$(DURATION) -soak-output=$(CURDIR)/bin/soak

.PHONY: stress
stress: ## find flaky tests: run tests COUNT times with random pauses; select them with PACKAGES, RUN, TAGS=system, EFFORT=full
	$(GO) -C internal/tools build -o '$(CURDIR)/bin/stall' ./stall
	RONDO_EFFORT=$(EFFORT) $(GO) test -tags '$(TAGS)' -count=$(COUNT) -vet=off -p 4 -timeout $(TIMEOUT) -exec '"$(CURDIR)/bin/stall" -max $(PAUSE)' -run '$(value RUN)' $(PACKAGES)

.PHONY: replay replay-check
replay: ## simulations that repeat exactly: RUN=TestSimulation SEED=17, or SEEDS=N FIRST=K; SCHEDULE=K or SCHEDULES=N reorders goroutines
replay-check: ## like replay, but run each seed twice and compare
replay replay-check:
	@$(if $(filter command%,$(origin RONDO_EFFORT) $(origin TIMEOUT)),echo '$@ takes EFFORT instead of RONDO_EFFORT and has no TIMEOUT' >&2; exit 1)
	$(GO) -C internal/tools build -o '$(CURDIR)/bin/replayer' ./replay
	bin/replayer -go '$(GO)' -run '$(value RUN)' -effort $(EFFORT) -seed $(or $(SEED),$(FIRST),1) -seeds $(or $(SEEDS),1) \
		-schedule $(or $(SCHEDULE),1) -schedules $(or $(SCHEDULES),1) -out '$(or $(TEST_ARTIFACTS),bin)/replay' $(if $(filter replay-check,$@),-check)

## Parts of test-full

# The tests of package node that simulate whole clusters for many seeds or scripts.
SIMULATIONS = ^Test(Simulation|BankBackups|FeedMirrors|Fallbacks|FallbacksMatchModel|OversizedKeysMatchModel|Progress|GrayFaults|HistoryFaults|ReferenceModel|Scripts|Regions|RegisterFaults|Operations|SlowNode|RingChangesAlone|RingCrashAtEachStep)$$

# The tests that do no more at a higher effort have run in "make test".
.PHONY: packages
packages: ## the tests that do more at full effort, except those of sim and planted
	@directories=$$($(GO) list -f '{{.Dir}}' $(PACKAGES)); \
	scaled=$$($(GO) -C internal/tools run ./scaled $$directories); \
	[ -z "$$scaled" ] || $(TEST) -p 3 -skip '$(SIMULATIONS)|^TestMutants$$' -run $$scaled

.PHONY: sim
sim: ## simulated clusters under faults; SEEDS=N FIRST=K runs other seeds
	$(TEST) -run '$(SIMULATIONS)' ./node $(if $(SEEDS),-seeds=$(SEEDS)) $(if $(FIRST),-first-seed=$(FIRST))

.PHONY: planted
planted: ## check that the tests find every bug in internal/test/mutants
	$(TEST) ./internal/test/mutants

.PHONY: planted-changed planted-tenth
planted-changed: ## only the bugs whose description, source file or test has changed
planted-tenth: ## a tenth of the other bugs, which changes with each commit
planted-changed planted-tenth:
	cd internal/test/mutants && $(TEST) -bugs=$(@:planted-%=%)

# Left out are packages that have no concurrency, or whose work happens in other processes.
RACE_PACKAGES = $$($(GO) list ./... | grep -vE '/(deploy|dist|arch|burst|clients|conformance|e2e|faults|mutants|perf|tally|document|fields|vclock|register|jsontext|item|expression|schema|sigv4)$$|github.com/rondodb/rondo/ring$$')

# These libraries only compute, and take much of the time if they are instrumented. A library with
# generics must not be added: its uninstrumented instances would be shared, and cause false reports.
# Uninstrumented code must not use the allocators that are specialized by size either. They do not tell the
# detector that memory is reused, so it would report races with the previous owner.
RACE_ENV    = CGO_ENABLED=1 GOEXPERIMENT=nosizespecializedmalloc
RACE_EXEMPT = github.com/golang/snappy github.com/cespare/xxhash/v2 $(addprefix github.com/syndtr/goleveldb/leveldb/,comparer filter iterator journal memdb table)
RACE_FLAGS  = -race -gcflags=all=-dwarf=false $(RACE_EXEMPT:%=-gcflags=%=-race=false)

RACE = RONDO_EFFORT=quick GORACE=atexit_sleep_ms=0 $(RACE_ENV) $(GO) test $(RACE_FLAGS) -vet=off -p 3 -timeout $(TIMEOUT) -skip "^($(RACE_SKIPPED))$$" $(RACE_PACKAGES)

# A few packages take most of the time, so their tests can take turns: each runs in one of RACE_TURNS consecutive
# commits. A name that another package has too is never skipped.
RACE_TURNS  ?= 1
RACE_SKIPPED = $$(git grep -o '^func Test\w*' -- '*_test.go' | awk -F ':func ' -v turns=$(RACE_TURNS) -v commit=$$(git rev-list --count HEAD) \
	'{uses[$$2]++} $$1 ~ /^(node|gossip|storage|cluster\/topology)\/[^\/]*$$/ && (++n + commit) % turns {waits[$$2]} END {for (name in waits) if (uses[name] == 1) print name}' | paste -sd '|')

# CI calls this early, to compile while the system tests wait.
.PHONY: race-compile
race-compile:
	$(RACE_ENV) $(GO) list $(RACE_FLAGS) -test -export $(RACE_PACKAGES) > /dev/null

# A failure ends with the first frames of each race, because the reports can be far up in a long log.
.PHONY: race
race: ## the quick tests under the race detector
	@log=$$(mktemp); trap 'rm -f "$$log"' EXIT; \
	if $(RACE) 2>&1 | tee "$$log"; then exit 0; fi; \
	awk '/^WARNING: DATA RACE|^(Previous )?([Aa]tomic )?([Rr]ead|[Ww]rite) at 0x/ {lines = 13} lines-- > 0' "$$log"; \
	exit 1

## Parts of test-system

# These tests often wait, so more of them run at once than there are processors. On two cores,
# higher numbers save no time and make requests time out. Dozens of processes share the processors, so
# each gets one thread for Go code: idle threads that look for work would only take time from the others.
SYSTEM_GOMAXPROCS ?= 1

.PHONY: e2e
e2e: ## commands, documented examples and ring changes on real processes; needs curl, apt-cache
	$(SYSTEM_TEST) -exec 'env GOMAXPROCS=$(SYSTEM_GOMAXPROCS)' -parallel 6 ./internal/test/e2e

.PHONY: faults
faults: ## kills, partitions, full disks, power loss, proxies; needs root, ip, tc, nft, mkfs.ext4, nginx, haproxy
	$(SYSTEM_TEST) -exec 'env GOMAXPROCS=$(SYSTEM_GOMAXPROCS)' -parallel 8 ./internal/test/faults

.PHONY: upgrade-test
upgrade-test: RONDO_EFFORT = nightly
upgrade-test: ## a rolling upgrade from the previous release, under load; needs curl and the Git history
	$(SYSTEM_TEST) -run '^Test(UpgradeFromPreviousRelease|KillsDuringUpgrade)$$' ./internal/test/e2e

.PHONY: burst
burst: ## bursts and sustained loads on nodes with little memory; needs root. BURSTFLAGS=-cells=cut runs more, RONDO_EFFORT=nightly the whole table
	$(SYSTEM_TEST) $(if $(filter nightly,$(RONDO_EFFORT)),-timeout 48h) -run '$(value RUN)' ./internal/test/burst $(BURSTFLAGS)

.PHONY: clients
clients: ## unit tests of the Python and TypeScript clients; needs python3-httptools, node, tsc
	cd client/python && $(PYTHON) -B -m unittest
	cd client/typescript && $(TSC) -p . && for test in test/*.test.mjs; do node "$$test" || exit; done

.PHONY: conformance
conformance: ## all clients against real nodes; needs the tools of dist and clients, npm, nginx, haproxy, the Python modules in .ci/run
	$(SYSTEM_TEST) -exec 'env GOMAXPROCS=$(SYSTEM_GOMAXPROCS)' -parallel 16 ./internal/test/conformance

.PHONY: dynamodb
dynamodb: ## DynamoDB's API with the AWS SDKs and the AWS CLI; needs python3-boto3, awscli
	cd internal/test/dynamodb && $(SYSTEM_TEST) -parallel 6 .

.PHONY: openapi
openapi: ## a client that oapi-codegen generates from the OpenAPI document
	cd internal/test/openapi && $(SYSTEM_TEST) .

# With -v, the logs of the containers would bury the reason for a failure. CI does not need -v to
# notice skipped tests, because they fail there.
.PHONY: deploy-test
deploy-test: ## the runbook, Compose, Kubernetes, alerts and releases; needs root, Docker, prometheus, haproxy, skopeo, docker-registry
	$(TEST) -tags system $(if $(CI),,-v) -parallel 4 ./deploy/...

.PHONY: browser
browser: ## the console and the TypeScript client in a browser; needs chromium, tsc. SHOTS=DIR keeps screenshots
	cd internal/test/browser && $(SYSTEM_TEST) . $(if $(SHOTS),-shots=$(abspath $(SHOTS)))

## Fuzzing and benchmarks

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME
	@targets=$$($(GO) test -list '^Fuzz' ./... | awk '/^Fuzz/ {names[++n] = $$1} /^ok/ {for (i = 1; i <= n; i++) print $$2, names[i]; n = 0}'); \
	if [ -z "$$targets" ]; then echo "no fuzz target found"; exit 1; fi; \
	while read -r package name; do \
		echo "== $$package $$name"; \
		$(GO) test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) "$$package" < /dev/null; \
	done <<< "$$targets"

.PHONY: bench
bench: ## measure the cost of single operations; BENCH=TestTable runs one measurement
	$(GO) test -tags system -count=1 -v -timeout 60m -run '$(BENCH)' ./internal/test/perf -rounds=$(ROUNDS) $(BENCHFLAGS)
	$(if $(filter .,$(BENCH)),$(GO) test -run '^$$' -bench Ratio ./peer)

.PHONY: ycsb-test
ycsb-test: ## compile and test the YCSB driver, which is a module of its own
	CGO_ENABLED=0 $(GO) -C internal/test/ycsb test -trimpath .

.PHONY: bench-ycsb
bench-ycsb: build ycsb-test ## compare with etcd under YCSB, and update docs/benchmarks.md and README.md; takes 17 minutes, needs Docker. BENCHFLAGS=-h
	CGO_ENABLED=0 $(GO) -C internal/test/ycsb/etcd build -trimpath -o $(CURDIR)/bin/etcd go.etcd.io/etcd/server/v3
	CGO_ENABLED=0 $(GO) -C internal/test/ycsb build -trimpath -o $(CURDIR)/bin/ycsb .
	bin/ycsb -save $(BENCHFLAGS)

.PHONY: bench-large
bench-large: ## measure one node with 8 GB of data; takes half an hour and 20 GB in TMPDIR
	$(GO) test -tags system -count=1 -v -timeout 5h -run TestLarge ./internal/test/perf -rounds=$(ROUNDS) -large-keys=$(KEYS)

.PHONY: bench-scale
bench-scale: ## measure a large cluster: SIM_NODES simulated nodes, then PROCESSES real ones
	$(TEST) -v -run '^TestLargePartitionCounts$$' ./ring
	$(TEST) -v -run '^TestLarge' ./node -nodes=$(SIM_NODES)
	$(GO) test -tags system -count=1 -v -timeout 15m -run '^TestScale$$' ./internal/test/perf -rounds=1 -scale-nodes=$(PROCESSES) $(BENCHFLAGS)

.PHONY: microbench
microbench: ## run the Go benchmarks of all packages
	$(GO) test -run '^$$' -bench . -benchmem ./...
