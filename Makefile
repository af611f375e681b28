# The targets of everyday work; CI runs "setup" and "check". "make" prints them.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo devel)
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
APIDIFF := golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
RELEASED := f3eda3b 3356f98

# The same flags everywhere: what one target has compiled serves the others.
export GOFLAGS := $(strip $(GOFLAGS) -trimpath)

TESTTIME ?= 20m # bound on one package's tests: far more than they take, also on a busy machine
FUZZTIME ?= 10s # for each fuzz target
SOAK ?= 10m     # how long "soak" and "soak-tests" repeat: 90s, 10m, 1h30m
SEED ?= 1       # of the first run of "soak"
BENCH ?= .      # which benchmarks
COUNT ?= 6      # runs of each, enough for benchstat
RUNS ?= 3       # of each benchmark of the system
CONTROL ?=      # which of "chaos-controls", with commas between them

.PHONY: help setup build test test-race test-long test-real simulate check demo demo-grow examples alerts dist dist-check web-conformance web-browser fuzz bench bench-storage bench-system bench-growth bench-peers soak soak-tests chaos-controls lint fmt fmt-check arrows api chaos-short mod-check

help: ## print this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-15s %s\n", $$1, $$2 }' Makefile

setup: ## install what building and testing need; may be repeated
	@if ! command -v gcc >/dev/null && ! command -v clang >/dev/null; then \
		echo "a C compiler is needed for go test -race: installing gcc"; \
		apt-get update -q && apt-get install -y -q gcc libc6-dev; \
	fi
	@if ! command -v chromium >/dev/null; then \
		echo "a browser is needed for web-browser: installing chromium"; \
		apt-get update -q && apt-get install -y -q chromium; \
	fi
	@if ! command -v npm >/dev/null; then \
		echo "npm is needed for web-browser: installing it"; \
		apt-get update -q && apt-get install -y -q --no-install-recommends npm; \
	fi
	@if ! command -v promtool >/dev/null; then \
		echo "Prometheus is needed for alerts: installing it"; \
		apt-get update -q && RUNLEVEL=1 apt-get install -y -q --no-install-recommends prometheus; \
		systemctl disable --now prometheus >/dev/null 2>&1 || true; \
	fi
	go mod download
	go run $(STATICCHECK) -version

build: ## compile bin/roomlog
	go build -ldflags "-X main.version=$(VERSION)" -o bin/roomlog ./cmd/roomlog

# docs/TESTING.md describes the kinds of test. The tests skip go vet, because "lint" runs it. Two packages run per CPU,
# because tests spend part of their time waiting for the disk.
TEST = go test -vet=off -timeout $(strip $(TESTTIME))
PARALLEL = -p $$(( 2 * $$(getconf _NPROCESSORS_ONLN) ))
# tagged expands to the build tag $(1) and the packages that have files named *_$(1)_test.go.
tagged = -tags $(1) $(sort $(dir $(shell find . -name '*_$(1)_test.go')))
# These packages have no concurrent code, so the race detector would only slow them down.
SEQUENTIAL := names|raftlog/vfs|internal/(certs|control|yamlfile|lab/(arrows|docs|chaos/(check|report)))

test: ## unit tests, and cluster tests on virtual time; needs only Go
	$(TEST) $(PARALLEL) ./...

test-race: ## the same tests with the race detector; needs a C compiler
	GORACE=atexit_sleep_ms=0 $(TEST) $(PARALLEL) -race $$(go list ./... | grep -Ev '/($(SEQUENTIAL))$$')

test-long: ## the expensive tests on virtual time, and the simulator with a few fixed seeds
	$(TEST) -run '^TestLong' $(call tagged,long)

# Everything is compiled before the first test runs, so that the compiler does not compete with the tests for CPU time.
test-real: ## the tests that need real processes, the kernel or the wall clock; some need root
	@go list -export -test $(call tagged,real) >/dev/null
	$(TEST) -run '^TestReal' -p 1 -parallel 4 $(call tagged,real)

# SEED is passed on only if the caller sets it, because its default value is meant for "soak".
simulate: ## inject random faults on virtual time (SEED=7 runs one seed with a trace; FOR=10m runs seeds for that long)
	@go run ./internal/lab/simulator/simulate $(if $(filter-out file,$(origin SEED)),-seed '$(strip $(SEED))') $(if $(FOR),-for '$(FOR)')

check: fmt-check lint api test test-race test-long test-real examples alerts web-conformance web-browser chaos-short mod-check ## what CI runs; changes no file

examples: ## the tests of the applications in examples/, against real clusters
	go vet -C examples/matchroom ./...
	go test -C examples/matchroom -race -timeout $(strip $(TESTTIME)) ./...

alerts: build ## break a cluster in every way that the alert rules know: each alert fires; needs Prometheus
	go run ./internal/lab/alerts -binary bin/roomlog

# A package's version must begin with a digit, and may have no minus sign. A candidate comes before its release ("~"),
# and without a tag the time of the commit tells what is newer.
PACKAGE_VERSION = $$(echo '$(VERSION)' | sed -E 's/^v//; s/-(alpha|beta|rc)/~\1/; s/-/+/g; s/^([^0-9]|[0-9a-f]{7,}$$|[0-9a-f]{7,}\+)/0.0.0+'"$$(git show -s --format=%ct 2>/dev/null)"'.\1/')
NFPM := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0

dist: ## static binaries, archives and packages for Linux into out/dist
	@for arch in amd64 arm64; do \
		dir=out/dist/$$arch; mkdir -p $$dir; echo "$$dir"; \
		CGO_ENABLED=0 GOOS=linux GOARCH=$$arch go build -ldflags "-s -w -X main.version=$(VERSION)" -o $$dir/roomlog ./cmd/roomlog; \
		tar -czf out/dist/roomlog-$(VERSION)-linux-$$arch.tar.gz --transform 's,.*/,roomlog/,' \
			$$dir/roomlog packaging/roomlog@.service packaging/sysctl.conf packaging/example.yaml LICENSE; \
		for format in deb rpm; do \
			DIST=$$dir ARCH=$$arch PACKAGE_VERSION=$(PACKAGE_VERSION) go run $(NFPM) package -f packaging/nfpm.yaml -p $$format -t out/dist; \
		done; \
	done

dist-check: dist ## install the package in a fresh Debian, run three nodes there, remove it; needs root and debootstrap
	packaging/check.sh out/dist

demo: build ## three nodes, real chat, a leader killed half-way: nothing lost, doubled or reordered
	go run ./internal/lab/demo -binary bin/roomlog

demo-grow: build ## three nodes under load, three more join, the first three leave: nothing lost, doubled or reordered
	go run ./internal/lab/demo -binary bin/roomlog -grow

web-conformance: build ## the tests of Centrifugo's Go SDK against three nodes; needs ports 7970 to 8002
	go run -C internal/lab/webtest . -binary $(CURDIR)/bin/roomlog

web-browser: build ## Chromium while nodes are killed: the status page shows it, and the JavaScript SDK sees what the log has; needs npm
	go run -C internal/lab/webtest ./statuspage -binary $(CURDIR)/bin/roomlog
	go run -C internal/lab/webtest ./browser -binary $(CURDIR)/bin/roomlog -kill-every 5s -duration 20s

fuzz: ## every fuzz target, FUZZTIME each
	@grep -rlE --include='*_test.go' '^func Fuzz' . | xargs -r -n1 dirname | sort -u | while read -r dir; do \
		listed=$$(go test -list '^Fuzz' "$$dir" </dev/null); \
		for target in $$(grep '^Fuzz' <<<"$$listed"); do \
			echo "fuzz $$dir $$target"; \
			go test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(strip $(FUZZTIME)) "$$dir" </dev/null; \
		done; \
	done

bench: ## benchmarks into out/, for benchstat
	@mkdir -p out
	go test -tags real -run '^$$' -bench '$(strip $(BENCH))' -benchmem -count $(strip $(COUNT)) -timeout 1h ./... | tee out/bench-$(VERSION).txt

bench-storage: ## what lies on disk: the log stores side by side, bytes written, restart, rooms, catch-up
	@mkdir -p out
	@{ \
	go test -run '^$$' -bench 'StoreLogs|Library' -benchmem -benchtime 1000x -count 5 ./raftlog/segment && \
	go test -run '^$$' -bench 'Read$$' -benchtime 5x -count 5 ./raftlog/segment && \
	go test -run '^$$' -bench 'Written$$' -benchtime 4000000x -count 3 ./internal/lab/clustertest && \
	go test -run '^$$' -bench 'Restart$$' -benchtime 10000000x ./internal/lab/clustertest && \
	go test -run '^$$' -bench 'IdleRooms$$' -benchtime 1000000x ./internal/lab/clustertest && \
	go test -run '^$$' -bench 'CatchUp$$' -benchtime 2000000x -count 3 ./internal/lab/clustertest; \
	} | tee out/bench-storage-$(VERSION).txt

bench-system: build ## the whole system under load: medians of RUNS runs into out/ (BENCH=fanout: only those)
	@mkdir -p out
	go run ./internal/lab/bench/system -binary bin/roomlog -runs $(strip $(RUNS)) -only '$(filter-out .,$(strip $(BENCH)))' \
		-keep out/bench-system-$(VERSION).jsonl | tee out/bench-system-$(VERSION).md

bench-growth: build ## how cost grows with rooms, partitions, readers, sizes: tables and curves into out/
	@mkdir -p out
	go run ./internal/lab/bench/growth -binary bin/roomlog -plot out/growth-$(VERSION).png | tee out/growth-$(VERSION).md

bench-peers: build ## roomlog beside NATS JetStream, then beside Centrifuge, in turn: medians of RUNS runs into out/ (BENCH=e2e, BENCH=web: only those)
	@mkdir -p out
	go build -C internal/lab/bench/peers -trimpath -o $(CURDIR)/bin/ github.com/nats-io/nats-server/v2 . ./centrifuge
	@{ \
	bin/peers -server bin/nats-server -runs $(strip $(RUNS)) -only '$(filter-out .,$(strip $(BENCH)))' \
		-keep out/bench-peers-$(VERSION).jsonl && \
	go run ./internal/lab/bench/webpeers -runs $(strip $(RUNS)) -only '$(filter-out .,$(strip $(BENCH)))' \
		-keep out/bench-webpeers-$(VERSION).jsonl; \
	} | tee out/bench-peers-$(VERSION).md

SECONDS_OF_SOAK = $$(( $$(echo '$(strip $(SOAK))' | sed -E 's/([0-9]+)s?$$/+\1/; s/([0-9]+)m/+\1*60/; s/([0-9]+)h/+\1*3600/') ))

soak: build ## chaos runs of three and five nodes for SOAK, with one seed after the other from SEED on
	@mkdir -p out/soak
	@seconds=$(SECONDS_OF_SOAK); seed=$(strip $(SEED)); SECONDS=0; \
	while [ $$SECONDS -lt $$seconds ]; do \
		bin/roomlog chaos run --seed $$seed --nodes $$((seed % 4 ? 3 : 5)) --duration 2m --history out/soak/chaos-$$seed.jsonl.gz -o json; \
		echo "soak: seed $$seed passed, $$SECONDS of $$seconds s"; seed=$$((seed + 1)); \
	done

soak-tests: ## repeat the tests with real processes for SOAK, each with 50 power cuts
	@mkdir -p out
	go test -tags real -c -o out/clustertest.test ./internal/lab/clustertest
	@seconds=$(SECONDS_OF_SOAK); runs=0; SECONDS=0; \
	while [ $$SECONDS -lt $$seconds ]; do \
		(cd internal/lab/clustertest && ROOMLOG_POWERCUT_ROUNDS=50 ../../../out/clustertest.test -test.run '^TestReal' -test.timeout 15m); \
		runs=$$((runs + 1)); echo "soak: run $$runs passed, $$SECONDS of $$seconds s"; \
	done

chaos-controls: ## check that tests, the simulator and chaos runs find each seeded bug (CONTROL=own-head checks only that bug)
	go run ./internal/lab/chaos/controls -only '$(strip $(CONTROL))' tests simulate chaos

lint: arrows ## go vet, staticcheck, import arrows, patches of chaos-controls
	go vet -tags long,real,record,simruntime ./...
	go run ./internal/lab/chaos/controls check
	go run $(STATICCHECK) -tags long,real,record,simruntime ./...

fmt: ## gofmt and go mod tidy
	gofmt -w .
	go mod tidy
	go mod tidy -C examples/matchroom

fmt-check:
	@files=$$(gofmt -l .); if [ -n "$$files" ]; then echo "gofmt would change:"; echo "$$files"; exit 1; fi

arrows:
	go test -count=1 ./internal/lab/arrows

# Programs written for a released commit must still compile, so only additions pass. The check covers package client
# for the first release, and every importable package for later ones. It deletes each release's cmd and internal/lab to
# avoid compiling them, and leaves out the tests because a directory that contains only tests is not importable.
api:
	@tmp=$$(mktemp -d); trap 'rm -rf "$$tmp"' EXIT; \
	GOBIN="$$tmp" go install $(APIDIFF); module=$$(go list -m); \
	for commit in $(RELEASED); do \
		mode=-m; path=$$module; \
		if [ $$commit = $(firstword $(RELEASED)) ]; then mode=; path=$$module/client; fi; \
		old="$$tmp/$$commit"; mkdir "$$old"; \
		git archive $$commit | tar -xC "$$old" --exclude "*_test.go" || { \
			echo "commit $$commit is not in the git history: \"git fetch --unshallow\" completes a shallow clone"; exit 1; }; \
		(cd "$$old" && rm -rf cmd internal/lab && "$$tmp/apidiff" $$mode -w api $$path); \
		breaks=$$("$$tmp/apidiff" $$mode -incompatible "$$old/api" $$path 2>"$$tmp/log") || { cat "$$tmp/log"; exit 1; }; \
		if [ -n "$$breaks" ]; then echo "these changes break programs written for $$commit:"; echo "$$breaks"; exit 1; fi; \
	done

chaos-short: build # faults against real processes, a short round
	@mkdir -p out
	timeout -s INT 20m bin/roomlog chaos run --seed 1 --duration 75s --history out/chaos-1.jsonl.gz -o json

mod-check:
	go mod verify
	go mod tidy -diff
	go mod tidy -C examples/matchroom -diff
