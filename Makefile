# make help lists the targets. Nothing here is needed to build or use Rondo:
# CGO_ENABLED=0 go build ./cmd/rondo does that.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO       ?= go
TOOL      = $(GO) tool -modfile=internal/tools/go.mod
FUZZTIME ?= 30s
ROUNDS   ?= 5
KEYS     ?= 8000000
SEEDS    ?= 500
FIRST    ?= $(shell date +%s)
PLAY     ?= TestSimulation|TestScripts|TestSlowNode|TestRing|TestRegions

.PHONY: help
help: ## this list
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 16

.PHONY: build
build: ## the program, as bin/rondo
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/rondo ./cmd/rondo

.PHONY: test
test: ## the tests
	$(GO) test -timeout 10m ./...

.PHONY: check
check: lint race build ## what must pass before a commit: form, static checks, tests with the race detector, build

.PHONY: lint
lint: ## form and static checks
	@unformed=$$($(TOOL) gofumpt -l .); if [ -n "$$unformed" ]; then printf 'not formatted; run make fmt:\n%s\n' "$$unformed"; exit 1; fi
	$(GO) vet ./...
	$(TOOL) staticcheck ./...
	$(GO) -C internal/tools/kubernetes run . ../../../deploy/kubernetes.yaml
	$(GO) -C internal/tools/kubernetes run . ../../../deploy/kubernetes-backup.yaml
	$(GO) -C internal/test/browser vet .

.PHONY: fmt
fmt: ## format everything
	$(TOOL) gofumpt -l -w .

# The packages that are left out run other processes, or one thing at a time.
RACE = CGO_ENABLED=1 $(GO) test -race -short -vet=off -timeout 30m $$($(GO) list ./... | grep -vE '/(deploy|arch|e2e|faults|mutants|perf|tally|document|check|fields)$$|rondo/(storage/vclock|storage/register|ring)$$')

.PHONY: race
race: ## the tests with the race detector, without those that take long and in which little runs at once
	@log=$$(mktemp); trap 'rm -f "$$log"' EXIT; \
	$(RACE) 2>&1 | tee "$$log" || { \
		grep -q '^ThreadSanitizer: CHECK failed' "$$log" || exit 1; \
		if grep -qE -e '--- FAIL|DATA RACE|^panic:|^fatal error:' "$$log"; then exit 1; fi; \
		echo "The race detector itself has crashed (go.dev/issue/78156). What has not passed runs again."; \
		$(RACE); }

.PHONY: fuzz
fuzz: ## every fuzz target in turn, FUZZTIME each
	@targets=$$($(GO) test -list '^Fuzz' ./... | awk '/^Fuzz/ {names[++n] = $$1} /^ok/ {for (i = 1; i <= n; i++) print $$2, names[i]; n = 0}'); \
	if [ -z "$$targets" ]; then echo "no fuzz target found"; exit 1; fi; \
	while read -r package name; do \
		echo "== $$package $$name"; \
		$(GO) test -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) "$$package" < /dev/null; \
	done <<< "$$targets"

.PHONY: bench
bench: ## what an operation costs next to a bare HTTP server, as in docs/benchmarks.md
	RONDO_BENCH=1 RONDO_BENCH_ROUNDS=$(ROUNDS) $(GO) test -count=1 -v -timeout 60m ./internal/test/perf
	$(GO) test -run '^$$' -bench Ratio ./quorum/peer

.PHONY: bench-large
bench-large: ## one node with 8 GB of data next to itself with few: half an hour, 20 GB of disk in TMPDIR
	RONDO_BENCH=1 RONDO_BENCH_LARGE=$(KEYS) $(GO) test -count=1 -v -timeout 5h -run TestLarge ./internal/test/perf

.PHONY: microbench
microbench: ## the benchmarks of the packages
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: e2e
e2e: ## long tests with real processes: killed, stopped, restarted
	RONDO_E2E=1 $(GO) test -count=1 -v -timeout 20m ./internal/test/e2e

.PHONY: sim
sim: ## whole clusters in virtual time under every fault: SEEDS of them, every script, and a crash at each step of a change of the ring
	RONDO_SIM_SEEDS=$(SEEDS) $(GO) test -count=1 -v -timeout 30m -run '$(PLAY)' ./node

.PHONY: sim-nightly
sim-nightly: ## 10,000 seeds that were not played before: FIRST is the first
	RONDO_SIM_FIRST=$(FIRST) RONDO_SIM_SEEDS=10000 $(GO) test -count=1 -v -timeout 6h -run 'TestSimulation' ./node

.PHONY: planted
planted: ## that the tests find the bugs of internal/test/mutants
	RONDO_MUTANTS=1 $(GO) test -count=1 -v -timeout 20m ./internal/test/mutants

.PHONY: faults
faults: ## real processes under real faults: killed, paused, split, full disks. Needs root, ip, nft, mkfs.ext4; RONDO_REQUIRE_FAULTS=1 fails without
	RONDO_FAULTS=1 $(GO) test -count=1 -v -parallel 8 -timeout 20m ./internal/test/faults

.PHONY: console
console: ## the console in a real browser; needs chromium. RONDO_SHOTS=DIR keeps pictures
	RONDO_REQUIRE_BROWSER=1 $(GO) -C internal/test/browser test -count=1 -timeout 20m .

.PHONY: compose-test
compose-test: ## the Compose files with real containers; needs a Docker engine
	RONDO_REQUIRE_DOCKER=1 $(GO) test -count=1 -v -timeout 10m ./deploy

.PHONY: image
image: ## the container image, as rondo:latest; pulls nothing
	$(GO) run ./deploy/dist -image bin/image.tar
	docker load -i bin/image.tar

.PHONY: dist
dist: ## everything that a release consists of, in dist/: archives, packages, images, checksums
	$(GO) run ./deploy/dist -out dist

.PHONY: dist-test
dist-test: ## that two builds of a release are equal, for every system
	RONDO_DIST=1 $(GO) test -count=1 -v -timeout 60m ./deploy/dist

.PHONY: systems
systems: ## that everything compiles for macOS and Windows, tests included
	GOOS=darwin CGO_ENABLED=0 $(GO) vet ./...
	GOOS=windows CGO_ENABLED=0 $(GO) vet ./...

.PHONY: clean
clean: ## what make built
	rm -rf bin dist
