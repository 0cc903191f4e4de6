# Run `make` to list the targets.
# Only the race detector needs cgo and a C compiler.

GO         ?= go
FUZZTIME   ?= 5s
STORE      ?= ./data
STATICCHECK = "$(CURDIR)/bin/staticcheck"
PROMTOOL   ?= promtool
TEST       = GO=$(GO) .ci/test
CI_MODULES = $(sort $(dir $(wildcard .ci/*/*.go))) relay/bench/nats
KILL_RUNS  = Crash|Torture
SIZE            ?= short
TEST_TIMEOUT    ?= $(if $(SHORT),10m,30m)
TEST_SKIP       ?=
TEST_FLAGS      ?=
FULL_TIMEOUT    ?= 20m
RACE_TIMEOUT    ?= $(if $(SHORT),45m,90m)
TORTURE_TIMEOUT ?= 30m
MBX_MODEL_SEEDS ?= 500

ifeq ($(filter short full,$(SIZE)),)
$(error SIZE must be short or full)
endif
SHORT = $(if $(filter short,$(SIZE)),-short)

export CGO_ENABLED = 0
# The compiler is faster without DWARF, which only a debugger needs. All targets use the
# flag, so that they share the build cache.
export GOFLAGS := $(strip -gcflags=all=-dwarf=false $(shell $(GO) env GOFLAGS 2>/dev/null))

.DEFAULT_GOAL := help
.PHONY: help build run test test-full test-minio integration compat race race-concurrent race-program race-build fuzz alerts torture powercut docs docs-tui dockerfile vet fmt staticcheck rules lint check

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build the static binary bin/agentmbx (VERSION=1.2.3 sets its version)
	$(GO) build -trimpath $(if $(VERSION),-ldflags '-X main.version=$(VERSION)') -o bin/agentmbx ./cmd/agentmbx

run: build ## build, then serve a relay on the store ./data (STORE=DIR)
	mkdir -p $(STORE) && chmod 700 $(STORE)
	bin/agentmbx relay serve --store-dir $(STORE)

# Slow packages start first, so that no processor is idle at the end.
PACKAGES = ./cmd/agentmbx/internal/e2e ./docs ./relay/host ./relay/store/sqlite ./tui ./relay/evidence/... ./relay/server ./...
CPUS    ?= $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
PARALLEL = -p $$(($(CPUS) + 1)) -parallel $$(($(CPUS) + 2))

# By default, make test leaves out the tests in .ci/slow-tests and all end-to-end tests but
# the smoke tests. An empty pattern skips nothing.
ifeq ($(SIZE),short)
test: export MBX_TEST_SMOKE = 1
test: export SKIP_PATTERN = ^($(shell grep -o '^Test[A-Za-z0-9_]*' .ci/slow-tests | paste -sd '|' -))$$$(if $(TEST_SKIP),|$(TEST_SKIP))
test: TEST_MODE = --quick -short
else
test: export MBX_TEST_SMOKE =
test: export SKIP_PATTERN = $(TEST_SKIP)
endif

# Compilers and short-lived commands cost less on one thread; -cpu gives the tests all
# processors.
test: ## run the quick tests of the packages that changed, or with SIZE=full every test afresh; needs only Go
	GOMAXPROCS=1 $(TEST) --in-memory $(TEST_MODE) -cpu $(CPUS) $(PARALLEL) -skip "$$SKIP_PATTERN" -timeout $(TEST_TIMEOUT) $(TEST_FLAGS) $(PACKAGES)

test-full: ## run the tests at full size and on disk; make torture runs the crash tests
	$(TEST) $(PARALLEL) -skip '$(KILL_RUNS)' -timeout $(FULL_TIMEOUT) $(PACKAGES)

# $(call tests_in,FILES) is a pattern for -run that matches the tests in those files.
tests_in = ^($(shell grep -ho '^func Test[A-Za-z0-9_]*' $1 | cut -c6- | paste -sd '|' -))$$

# These tests run against gofakes3 in the other targets.
test-minio: export MBX_TEST_MINIO ?= $(shell command -v minio)
test-minio: ## run the bucket tests against MinIO (minio on PATH, or MBX_TEST_MINIO); SIZE=full adds the crash tests
	@test -x "$$MBX_TEST_MINIO" || { echo "install MinIO, such as conda-forge's minio-server, or set MBX_TEST_MINIO to its path" >&2; exit 1; }
	$(TEST) --in-memory $(SHORT) -timeout $(TEST_TIMEOUT) ./backup/offsite
	$(TEST) $(SHORT) $(PARALLEL) -run '$(call tests_in,cmd/agentmbx/internal/e2e/offsite*_test.go)' -timeout $(TEST_TIMEOUT) ./cmd/agentmbx/internal/e2e

integration: ## install the outside services and test against them (SUITES=NAME picks some; needs apt-get and micromamba)
	@GO=$(GO) .ci/integration $(SUITES)

compat: ## check that the API, commands, protocol and stored data of the release still work (needs git history)
	$(GO) -C .ci/compat test -count=1 -timeout 30m .

# The race detector instruments every package except these, which took most of the time:
# SQLite's translated C code, its C library and allocator, scrypt, and Curve25519
# arithmetic. A race on memory that only they use is not detected.
# Do not add the driver modernc.org/sqlite. It instantiates generic code of the standard
# library (sync.Map, atomic.Pointer), and the linker keeps one copy for the whole program,
# so an uninstrumented copy causes false reports. Check a package for such copies with
# `go tool nm` before adding it. libc has one, but the linker keeps the copy from os.
RACE_UNWATCHED = modernc.org/sqlite/lib modernc.org/libc modernc.org/memory golang.org/x/crypto/scrypt \
	crypto/internal/fips140/edwards25519/... github.com/oasisprotocol/curve25519-voi/...

RACE_FLAGS = -race $(RACE_UNWATCHED:%=-gcflags='%=-race=false -dwarf=false')

# Crash tests inspect the files of a killed process, so they run only without the
# detector. The scripts start hundreds of processes, so each waits 0.1 s for race reports
# at exit instead of the default 1 s.
race race-concurrent race-program: export GORACE ?= atexit_sleep_ms=100
race: race-program ## run every package's tests with -short under the race detector, or with SIZE=full all but the crash tests (needs a C compiler)
	CGO_ENABLED=1 $(TEST) --in-memory $(SHORT) $(RACE_FLAGS) $(PARALLEL) -skip '$(KILL_RUNS)' -timeout $(RACE_TIMEOUT) $(PACKAGES)

# race-concurrent runs, with -short, every test of the packages that serve requests or run daemons.
# Add a package here when it gains such code.
CONCURRENT_PACKAGES = ./cmd/agentmbx/internal/e2e ./relay/host ./relay ./admin ./relay/server ./cmd/agentmbx/internal/daemon \
	./admin/api ./admin/jobs ./admin/metrics ./admin/internal/... ./relay/evidence/...

# Of the other packages, it adds the SQLite store's contract and the tests that start a goroutine.
OTHER_CONCURRENT = .ci/concurrent relay/store/sqlite/contract_test.go | grep -vE '^($(subst $() ,|,$(CONCURRENT_PACKAGES:%/...=%.*))) '
OTHER_CONCURRENT_PACKAGES = $(shell $(OTHER_CONCURRENT) | cut -d ' ' -f 1 | sort -u)

race-concurrent: race-program ## like race, but only the packages and tests of concurrent code, as in CI
	CGO_ENABLED=1 $(TEST) --in-memory $(SHORT) $(RACE_FLAGS) $(PARALLEL) -skip '$(KILL_RUNS)' -timeout $(RACE_TIMEOUT) $(CONCURRENT_PACKAGES)
	CGO_ENABLED=1 $(TEST) --in-memory $(SHORT) $(RACE_FLAGS) $(PARALLEL) -skip '$(KILL_RUNS)' -timeout $(RACE_TIMEOUT) \
		-run "^($$($(OTHER_CONCURRENT) | cut -d ' ' -f 2 | paste -sd '|' -))$$" $(OTHER_CONCURRENT_PACKAGES)

# These end-to-end tests keep relays, replicas and host daemons busy. The detector is in the
# program that they start, not in the tests.
RACE_PROGRAM_TESTS = access_model admin_jobs admin_remote evidence first_mail_linux offsite_copies reload replicas_parity serve serve_alerts
# This one measures the relay's memory, which the detector multiplies.
RACE_PROGRAM_SKIP = $(KILL_RUNS)|TestSignatureCheckOfHostileBodiesIsBounded

race-program: ## run end-to-end tests against a build of the program with the race detector
	GO=$(GO) .ci/race-program $(RACE_FLAGS) -- --in-memory $(SHORT) $(PARALLEL) -skip '$(RACE_PROGRAM_SKIP)' -timeout $(RACE_TIMEOUT) \
		-run '$(call tests_in,$(RACE_PROGRAM_TESTS:%=cmd/agentmbx/internal/e2e/%_test.go))' ./cmd/agentmbx/internal/e2e

# race-build only fills the build cache for race-concurrent.
race-build:
	CGO_ENABLED=1 $(GO) list -trimpath $(RACE_FLAGS) -export -deps -test -f '' $(CONCURRENT_PACKAGES) $(OTHER_CONCURRENT_PACKAGES) >/dev/null

fuzz: ## fuzz every Fuzz function for FUZZTIME each (default 5s; FUZZ_PACKAGES=./relay/wire picks some)
	@GO=$(GO) FUZZTIME=$(FUZZTIME) .ci/fuzz $(FUZZ_PACKAGES)

alerts: ## check docs/alerts.yaml and run its tests (needs promtool, from Debian's prometheus package)
	$(PROMTOOL) check rules docs/alerts.yaml
	$(PROMTOOL) test rules docs/alerts_test.yaml

torture: export MBX_TORTURE_ROUNDS ?= 20
torture: export MBX_SIM_SEEDS ?= 1000
torture: powercut ## make powercut; kill relays, hosts, backups and restores at every step, MBX_TORTURE_ROUNDS times (default 20); simulate MBX_SIM_SEEDS networks (default 1000); run MBX_MODEL_SEEDS access scenarios (default 500) and 200 of routine work
	$(TEST) -run '$(KILL_RUNS)' -timeout $(TORTURE_TIMEOUT) ./...
	$(TEST) --in-memory -run '^TestSimulation' -timeout 150m ./relay/host
	MBX_ROUTINE_SEEDS=200 $(TEST) --in-memory -run '^TestRoutineWork' -timeout 90m ./cmd/agentmbx/internal/e2e
	MBX_MODEL_SEEDS=$(MBX_MODEL_SEEDS) $(TEST) --in-memory -run '^TestAccessModel$$' -timeout 90m ./cmd/agentmbx/internal/e2e

powercut: export MBX_TORTURE_ROUNDS ?= 20
powercut: ## cut the power and fail disk calls under relays and hosts, for MBX_TORTURE_ROUNDS (default 20); needs Linux and FUSE
	$(GO) -C .ci/powercut test -trimpath -vet=off -count=1 $(PARALLEL) -timeout $(TORTURE_TIMEOUT) -v .

docs: docs-tui ## regenerate the command, settings, condition and TUI references, and the README's picture
	rm -f docs/reference/cli/*.md
	$(GO) run ./cmd/agentmbx generate cli docs/reference/cli
	$(GO) run ./cmd/agentmbx generate settings docs/reference/settings.md
	$(GO) test -run TestRunbookIsFresh ./admin/internal/health -update

docs-tui: ## regenerate docs/reference/tui.md and the README's picture
	$(GO) test -run TestDocsAreFresh ./tui -update

dockerfile: ## check railway/Dockerfile with BuildKit's own linter; does not need Docker
	$(GO) -C .ci/dockerfile test ./...
	$(GO) -C .ci/dockerfile run . ../../railway/Dockerfile

# Files with the race tag hold one constant each, so they are checked on their own.
RACE_FILES = $(shell grep -rlx --include='*.go' '//go:build race' .)

vet: ## go vet, also on integration tests, race-only files and the tool modules
	$(GO) vet -trimpath -tags integration ./...
	for file in $(RACE_FILES); do $(GO) vet -trimpath $$file || exit; done
	for module in $(CI_MODULES); do $(GO) -C $$module vet ./... || exit; done

fmt: ## fail if gofmt would change a file
	@out=$$(gofmt -l .); if [ -n "$$out" ]; then echo "run gofmt -w on:"; echo "$$out"; exit 1; fi

staticcheck: ## staticcheck, at the version pinned in .ci/tools
	$(GO) -C .ci/tools build -trimpath -o $(STATICCHECK) honnef.co/go/tools/cmd/staticcheck
	for module in . $(CI_MODULES); do (cd $$module && $(STATICCHECK) -tags integration ./...) || exit; done
	for file in $(RACE_FILES); do $(STATICCHECK) -checks inherit,-U1000 $$file || exit; done

# The rules read files outside their module, which Go's test cache does not track.
rules: ## check the direction of imports, wording, and the names in documents and release files
	$(GO) -C .ci/lint test -trimpath -vet=off -count=1 .

lint: fmt rules vet staticcheck ## gofmt, the repository's rules, vet and staticcheck

check: test-full lint race ## run the full tests, lint and the race detector

include .ci/make/bench.mk .ci/make/install.mk
