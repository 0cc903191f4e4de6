# Run `make` to list the targets.
# Only the race detector needs cgo and a C compiler.

GO         ?= go
FUZZTIME   ?= 5s
STORE      ?= ./data
STATICCHECK = "$(CURDIR)/bin/staticcheck"
DEADCODE   = "$(CURDIR)/bin/deadcode"
PROMTOOL   ?= promtool
TEST       = GO=$(GO) .ci/test
TOOL_TEST  = GO=$(GO) $(GO) -C .ci/testrun run . test -count=1
CI_MODULES = $(sort $(dir $(wildcard .ci/*/*.go))) cmd/agentmbx/bench/nats

# KINDS selects tests by what they declare, as in KINDS='crash && !slow'. See docs/develop/testing.md.
KINDS           ?=
SIZE            ?= short
TEST_TIMEOUT    ?= $(if $(SHORT),20m,45m)
TEST_SKIP       ?=
TEST_FLAGS      ?=
FULL_TIMEOUT    ?= 20m
RACE_TIMEOUT    ?= $(if $(SHORT),2h,3h)
TORTURE_TIMEOUT ?= 30m
MBX_MODEL_SEEDS ?= 500

ifeq ($(filter short full,$(SIZE)),)
$(error SIZE must be short or full)
endif
SHORT = $(if $(filter short,$(SIZE)),-short)

# $(call kinds,EXPR) selects the tests that match both EXPR and KINDS.
kinds = -kinds '$1$(if $(KINDS), && ($(KINDS)))'

export CGO_ENABLED = 0
# The compiler is faster without DWARF, which only a debugger needs. All targets use the
# flag, so that they share the build cache.
export GOFLAGS := $(strip -gcflags=all=-dwarf=false $(shell $(GO) env GOFLAGS 2>/dev/null))

.DEFAULT_GOAL := help
.PHONY: help help-all build run test test-full test-minio integration compat race race-tests race-concurrent race-program test-build race-build fuzz alerts torture powercut docs docs-tui dockerfile vet vet-macos fmt staticcheck deadcode rules lint check

EVERYDAY = build run test lint check docs package install race integration torture help-all

help: ## list the everyday targets
	@for target in $(EVERYDAY); do $(call describe,'$$target'); done

help-all: help ## list all targets, including benchmarks and single checks
	@echo
	@$(call describe,[a-z-]+) | grep -v $(EVERYDAY:%=-e '^  make % ')

describe = awk -F ':.*\#\# ' '/^$1:.*\#\# / {printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## build the static binary bin/agentmbx (VERSION=1.2.3 sets its version)
	$(GO) build -trimpath $(if $(VERSION),-ldflags '-X main.version=$(VERSION)') -o bin/agentmbx ./cmd/agentmbx

run: build ## build, then serve a relay on the store ./data (STORE=DIR)
	mkdir -p $(STORE) && chmod 700 $(STORE)
	bin/agentmbx relay serve --store-dir $(STORE)

# Slow packages start first, so that no processor is idle at the end.
PACKAGES = ./cmd/agentmbx/internal/e2e ./relay/host ./backup/restore ./backup ./relay/store/sqlite ./relay ./relay/server ./admin/service ./docs/internal ./relay/store/postgres ./tui ./...
CPUS    ?= $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
PARALLEL = -p $$(($(CPUS) + 1)) -parallel $$(($(CPUS) + 2))

# Compilers and short-lived commands cost less on one thread; -cpu gives the tests all
# processors.
test: export SKIP_PATTERN = $(TEST_SKIP)
test: ## run the quick tests of the packages that changed (SIZE=full: every test, afresh)
	GOMAXPROCS=1 $(TEST) --in-memory $(if $(SHORT),--quick -short $(call kinds,(!slow || smoke)),-kinds '$(KINDS)') \
		-cpu $(CPUS) $(PARALLEL) -skip "$$SKIP_PATTERN" -timeout $(TEST_TIMEOUT) $(TEST_FLAGS) $(PACKAGES)

test-full: ## run the tests at full size and on disk; make torture runs the crash tests
	$(TEST) $(call kinds,!crash) $(PARALLEL) -timeout $(FULL_TIMEOUT) $(PACKAGES)

# These tests run against gofakes3 in the other targets.
test-minio: export MBX_TEST_MINIO ?= $(shell command -v minio)
test-minio: ## run the bucket tests against MinIO (minio on PATH, or MBX_TEST_MINIO); SIZE=full adds the crash tests
	@test -x "$$MBX_TEST_MINIO" || { echo "install MinIO, such as conda-forge's minio-server, or set MBX_TEST_MINIO to its path" >&2; exit 1; }
	$(TEST) --in-memory $(SHORT) -timeout $(FULL_TIMEOUT) ./backup/offsite; code=$$?; \
	$(TEST) $(call kinds,bucket$(if $(SHORT), && !crash)) $(PARALLEL) -timeout $(FULL_TIMEOUT) ./... && exit $$code

integration: ## install outside services and test against them (SUITES=NAME)
	@GO=$(GO) .ci/integration $(SUITES)

compat: ## compare with the latest release, and open the stored data of every release (needs git history)
	$(TEST) --in-memory -C .ci/compat -kinds '$(KINDS)' -timeout 30m ./...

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

# Without this setting, the uninstrumented packages allocate through functions that do not
# notify the detector, so reused memory causes false reports. .ci/race-program sets it too.
RACE_ENV = CGO_ENABLED=1 GOEXPERIMENT=nosizespecializedmalloc

# Crash tests inspect the files of a killed process, so they run only without the detector.
RACE_KINDS = !crash && !norace
RACE_TEST  = $(RACE_ENV) $(TEST) --in-memory $(SHORT) $(RACE_FLAGS) $(PARALLEL) -timeout $(RACE_TIMEOUT)

# The scripts start hundreds of processes, so each waits 0.1 s for race reports at exit
# instead of the default 1 s.
race-tests race-concurrent race-program: export GORACE ?= atexit_sleep_ms=100

race: race-program race-tests ## run the tests and the program under the race detector (needs a C compiler)

race-tests: ## run every package's tests under the race detector, with -short unless SIZE=full
	$(RACE_TEST) $(call kinds,$(RACE_KINDS)) $(PACKAGES)

race-concurrent: race-program ## like race, but only the tests of concurrent code, as in .ci/run full
	$(RACE_TEST) $(call kinds,race && $(RACE_KINDS)) $(PACKAGES)

race-program: ## run end-to-end tests against a build of the program with the race detector
	GO=$(GO) .ci/race-program $(RACE_FLAGS) -- --in-memory $(SHORT) $(call kinds,raceprogram && $(RACE_KINDS)) $(PARALLEL) -timeout $(RACE_TIMEOUT) ./...

# These two only fill the build cache, so that no compiler runs beside the tests on the real clock.
test-build:
	$(GO) list -trimpath -export -deps -test -f '' ./... >/dev/null
	$(GO) list -trimpath -export -deps -test -f '' -tags integration ./... >/dev/null

race-build:
	$(RACE_ENV) $(GO) list -trimpath $(RACE_FLAGS) -export -deps -test -f '' \
		$$($(GO) -C .ci/testrun run . list 'race$(if $(KINDS), && ($(KINDS)))' | awk '!/^\.ci|^cmd\/agentmbx\/bench\/nats/ {print "./" $$1}' | uniq) >/dev/null

fuzz: ## fuzz every Fuzz function for FUZZTIME each (default 5s; FUZZ_PACKAGES=./relay/wire picks some)
	@GO=$(GO) FUZZTIME=$(FUZZTIME) .ci/fuzz $(FUZZ_PACKAGES)

alerts: ## check docs/alerts.yaml and run its tests (needs promtool, from Debian's prometheus package)
	$(PROMTOOL) check rules docs/alerts.yaml
	$(PROMTOOL) test rules docs/alerts_test.yaml

torture: export MBX_TORTURE_ROUNDS ?= 20
torture: export MBX_SIM_SEEDS ?= 1000
torture: powercut ## run the long crash tests, power cuts and simulations (hours)
	$(TEST) -kinds crash -timeout $(TORTURE_TIMEOUT) ./...
	$(TEST) --in-memory -run '^TestSimulation' -timeout 6h ./relay/host
	MBX_ROUTINE_SEEDS=200 $(TEST) --in-memory -run '^TestRoutineWork' -timeout 90m ./cmd/agentmbx/internal/e2e
	MBX_MODEL_SEEDS=$(MBX_MODEL_SEEDS) $(TEST) --in-memory -run '^TestAccessModel$$' -timeout 90m ./cmd/agentmbx/internal/e2e
	MBX_MODEL_SEEDS=$(MBX_MODEL_SEEDS) $(TEST) --in-memory -run '^TestAccessModelAfterALoss$$' -timeout 3h ./cmd/agentmbx/internal/e2e
	MBX_MODEL_SEEDS=100 $(TEST) --in-memory -run '^TestAccessModelInAnIncident' -timeout 90m ./cmd/agentmbx/internal/e2e

powercut: export MBX_TORTURE_ROUNDS ?= 20
powercut: ## cut the power and fail disk calls under relays and hosts, for MBX_TORTURE_ROUNDS (default 20); needs Linux and FUSE
	$(TOOL_TEST) -C .ci/powercut -kinds '$(KINDS)' $(PARALLEL) -timeout $(TORTURE_TIMEOUT) -v ./...

docs: docs-tui ## regenerate the references and the README's picture
	rm -f docs/reference/cli/*.md
	$(GO) run ./cmd/agentmbx generate cli docs/reference/cli
	$(GO) run ./cmd/agentmbx generate settings docs/reference/settings.md
	$(GO) test -run TestRunbookIsFresh ./admin/health -update

docs-tui: ## regenerate docs/reference/tui.md and the README's picture
	$(GO) test -run TestDocsAreFresh ./tui -update

dockerfile: ## check railway/Dockerfile with BuildKit's own linter; does not need Docker
	$(TOOL_TEST) -C .ci/dockerfile .
	$(GO) -C .ci/dockerfile run . ../../railway/Dockerfile

# Files with the race tag hold one constant each, so they are checked on their own.
RACE_FILES = $(shell grep -rlx --include='*.go' '//go:build race' .)

vet: ## go vet, also on integration tests, race-only files and the tool modules
	$(GO) vet -trimpath -tags integration ./...
	for file in $(RACE_FILES); do $(GO) vet -trimpath $$file || exit; done
	for module in $(CI_MODULES); do $(GO) -C $$module vet ./... || exit; done

vet-macos: ## go vet for macOS, which also shows that the tests compile there
	for module in . $(CI_MODULES); do GOOS=darwin GOARCH=arm64 $(GO) -C $$module vet -trimpath -tags integration ./... || exit; done

fmt: ## fail if gofmt would change a file
	@out=$$(gofmt -l .); if [ -n "$$out" ]; then echo "run gofmt -w on:"; echo "$$out"; exit 1; fi

staticcheck: ## staticcheck, at the version pinned in .ci/tools
	$(GO) -C .ci/tools build -trimpath -o $(STATICCHECK) honnef.co/go/tools/cmd/staticcheck
	for module in . $(CI_MODULES); do (cd $$module && $(STATICCHECK) -tags integration ./...) || exit; done
	for file in $(RACE_FILES); do $(STATICCHECK) -checks inherit,-U1000 $$file || exit; done

# The rules read files outside their module, which Go's test cache does not track.
# GOOS is fixed, because each system leaves other functions unused.
deadcode: ## fail unless .ci/deadcode.txt lists exactly the functions that the program cannot reach
	$(GO) -C .ci/tools build -trimpath -o $(DEADCODE) golang.org/x/tools/cmd/deadcode
	GOOS=linux $(DEADCODE) -f '{{range .Funcs}}{{println $$.Path .Name}}{{end}}' ./cmd/agentmbx >bin/deadcode.txt
	cut -d / -f 4- bin/deadcode.txt | sort >bin/deadcode.sorted
	grep -v -e '^#' -e '^$$' .ci/deadcode.txt | sort | diff - bin/deadcode.sorted

rules: ## check the direction of imports, wording, the kinds of tests, and the names in documents and release files
	$(TOOL_TEST) -C .ci/lint .
	$(TOOL_TEST) -C .ci/testrun .

lint: fmt rules vet staticcheck deadcode ## gofmt, the repository's rules, vet, staticcheck and deadcode

check: ## run the steps of CI that need only Go and a C compiler (.ci/run full runs all)
	$(if $(RELEASE_BINARY),,@echo "git history does not have the release, so compatibility is not checked" >&2)
	GO=$(GO) .ci/run lint macos realclock-test realclock-race test race race-program $(if $(RELEASE_BINARY),api upgrade compat)

include .ci/make/bench.mk .ci/make/install.mk
