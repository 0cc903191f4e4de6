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
.PHONY: help run build test test-full test-minio integration compat race race-program race-concurrent race-build fuzz bench bench-relay bench-replicas bench-cluster bench-check bench-build bench-turn bench-host bench-backup bench-admin bench-desk bench-trace bench-accounts docs bench-metrics bench-alerts bench-evidence alerts docs-tui torture powercut lint dockerfile vet fmt rules staticcheck check install uninstall install-check release-check vulncheck

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-15s %s\n", $$1, $$2}' Makefile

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

bench: ## run every benchmark: relay, replicas, host, backups, admin API, traces, accounts, metrics, alerts, evidence
	$(MAKE) bench-relay
	$(MAKE) bench-replicas
	$(MAKE) bench-cluster
	$(MAKE) bench-host
	$(MAKE) bench-backup
	$(MAKE) bench-admin
	$(MAKE) bench-trace
	$(MAKE) bench-accounts
	$(MAKE) bench-metrics
	$(MAKE) bench-alerts
	$(MAKE) bench-evidence

# The release that make compat checks against. A shallow clone may not have it.
RELEASE = $(shell sed -n 's/^const releaseCommit = "\(.......\).*/\1/p' .ci/compat/main_test.go)
RELEASE_BINARY = $(shell git cat-file -e '$(RELEASE)^{commit}' 2>/dev/null && echo bin/release-$(RELEASE))

# bench-build builds the programs that bench-relay and bench-turn run.
bench-build: build
	$(if $(RELEASE_BINARY),$(MAKE) $(RELEASE_BINARY),@echo "git history does not have release $(RELEASE), so it is not measured" >&2)
	$(GO) -C relay/bench/nats build -trimpath -o "$(CURDIR)/bin/bench" .

bench-relay: bench-build ## compare the relay with the release, NATS JetStream and a bare log (BENCH_FLAGS='-only one,batch')
	bin/bench -bin bin/agentmbx $(RELEASE_BINARY:%=-other %) $(BENCH_FLAGS)

bench-replicas: build ## compare replicas on PostgreSQL with SQLite (BENCH_FLAGS='-only one,wake'; needs PostgreSQL installed)
	$(GO) run -trimpath ./relay/bench -replicas -bin bin/agentmbx $(BENCH_FLAGS)

bench-cluster: ## measure the database traffic of idle replicas, and the time of a failover (needs PostgreSQL installed)
	MBX_TEST_POSTGRES=required $(TEST) -tags integration -run '^$$' -bench ClusterIdle -benchtime 1x ./cmd/agentmbx/internal/e2e
	MBX_TEST_POSTGRES=required $(TEST) -tags integration -run '^$$' -bench ClusterFailover -benchtime 5x ./cmd/agentmbx/internal/e2e

bin/release-%:
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && git archive $* | tar -xf - -C "$$source" && \
		$(GO) -C "$$source" build -trimpath -buildvcs=false -o "$(CURDIR)/$@" ./cmd/agentmbx

bench-check: ## test the benchmark's NATS module
	$(GO) -C relay/bench/nats test -trimpath -vet=off -count=1 .

NATS_CLI = bin/natscli-v0.5.0/nats

bin/natscli-%/nats:
	GOBIN="$(CURDIR)/$(@D)" $(GO) install -trimpath github.com/nats-io/natscli/nats@$*

bench-turn: bench-build $(NATS_CLI) ## compare the time from send to inbox with the release and NATS, and count idle wake-ups (BENCH_FLAGS='-only turn,lan')
	bin/bench -hosts -bin bin/agentmbx -peer-cli $(NATS_CLI) -idle 2m $(RELEASE_BINARY:%=-other %) $(BENCH_FLAGS)

bench-host: bench-turn ## make bench-turn; measure a host's sealing, pushing, pulling and memory use
	$(GO) test -run '^$$' -bench 'Host(Seal|Open|Row)' ./relay/host
	$(GO) test -run '^$$' -bench 'Host(Push|Drain|Memory)' -benchtime 3x -timeout 30m ./relay/host

bench-backup: export MBX_BENCH_MIB ?= 1024
bench-backup: ## measure backup, verify, drill, restore and a bucket round trip of a store of MBX_BENCH_MIB (default 1024)
	$(GO) test -run '^$$' -bench . -benchtime 1x -timeout 30m ./backup/...
	$(GO) test -run '^$$' -bench Offsite -benchtime 1x -timeout 30m ./cmd/agentmbx/internal/e2e

bench-desk: bench-admin # the released name of this target

bench-admin: ## measure admin lists with a million items, holding a message to many hosts, and drawing a TUI screen
	$(GO) test -run '^$$' -bench HoldBroadcast -benchtime 1x ./relay
	$(GO) test -run '^$$' -bench AdminLists -benchtime 100x -timeout 30m ./admin
	$(GO) test -run '^$$' -bench View ./tui

bench-trace: ## measure a trace among a million dedup rows, and what tracing costs a push
	$(GO) test -run '^$$' -bench Trace -benchtime 20x -timeout 30m ./admin

bench-accounts: ## measure account tokens, signed requests from an account's host, and the deny list
	$(GO) test -run '^$$' -bench Verify ./relay/authority/jwks
	$(GO) test -run '^$$' -bench AccountsHop ./relay
	$(GO) test -run '^$$' -bench Denied ./relay/store/sqlite

# Installation paths. DESTDIR, for packagers, is prepended to them but not written into any file.
PREFIX    ?= /usr/local
BINDIR    ?= $(PREFIX)/bin
MANDIR    ?= $(PREFIX)/share/man
DOCDIR    ?= $(PREFIX)/share/doc/agentmbx
UNITDIR   ?= $(PREFIX)/lib/systemd/system
USERUNITDIR ?= $(PREFIX)/lib/systemd/user
BASHDIR   ?= $(PREFIX)/share/bash-completion/completions
ZSHDIR    ?= $(PREFIX)/share/zsh/site-functions
FISHDIR   ?= $(PREFIX)/share/fish/vendor_completions.d
# A systemd unit needs quotes around a path with a space.
UNITPROGRAM = $(if $(word 2,$(BINDIR)),"$(BINDIR)/agentmbx",$(BINDIR)/agentmbx)

# go is often not on sudo's PATH, so install uses the binary from make build. It rebuilds
# only if the binary is missing, older than its source, or not the requested VERSION.
SOURCES = go.mod go.sum $(shell find admin backup cmd railway relay tui ! -path '*/testdata/*' ! -name '*_test.go' \( -name '*.go' -o -name '*.sql' \))
other_version = $(and $(VERSION),$(filter-out $(VERSION:v%=%),$(word 2,$(shell bin/agentmbx version 2>/dev/null))),build)

.SECONDEXPANSION: # evaluate both variables only for install
bin/agentmbx: $$(SOURCES)
	@command -v $(GO) >/dev/null || { echo "bin/agentmbx is missing or older than its source, and $(GO) is not on PATH: run make build as a user who has Go, then make install" >&2; exit 1; }
	$(MAKE) build

install: bin/agentmbx $$(other_version) ## install program, manual, man pages, completions and systemd units under PREFIX (default /usr/local)
	umask 022 && mkdir -p "$(DESTDIR)$(BINDIR)" "$(DESTDIR)$(MANDIR)/man1" "$(DESTDIR)$(UNITDIR)" "$(DESTDIR)$(USERUNITDIR)" "$(DESTDIR)$(BASHDIR)" "$(DESTDIR)$(ZSHDIR)" "$(DESTDIR)$(FISHDIR)"
	install -m 755 bin/agentmbx "$(DESTDIR)$(BINDIR)/agentmbx"
	.ci/package/manual install "$(DESTDIR)$(DOCDIR)"
	umask 022 && bin/agentmbx generate man "$(DESTDIR)$(MANDIR)/man1"
	umask 022 && bin/agentmbx completion bash > "$(DESTDIR)$(BASHDIR)/agentmbx"
	umask 022 && bin/agentmbx completion zsh > "$(DESTDIR)$(ZSHDIR)/_agentmbx"
	umask 022 && bin/agentmbx completion fish > "$(DESTDIR)$(FISHDIR)/agentmbx.fish"
	umask 022 && sed 's|/usr/local/bin/agentmbx|$(UNITPROGRAM)|' docs/install/agentmbx-relay.service > "$(DESTDIR)$(UNITDIR)/agentmbx-relay.service"
	umask 022 && sed 's|/usr/local/bin/agentmbx|$(UNITPROGRAM)|' docs/install/agentmbx.service > "$(DESTDIR)$(USERUNITDIR)/agentmbx.service"

uninstall: ## remove the installed files; keeps stores, keys and settings
	rm -f "$(DESTDIR)$(BINDIR)/agentmbx" "$(DESTDIR)$(MANDIR)/man1/agentmbx.1" "$(DESTDIR)$(MANDIR)"/man1/agentmbx-*.1
	rm -f "$(DESTDIR)$(BASHDIR)/agentmbx" "$(DESTDIR)$(ZSHDIR)/_agentmbx" "$(DESTDIR)$(FISHDIR)/agentmbx.fish"
	rm -f "$(DESTDIR)$(UNITDIR)/agentmbx-relay.service" "$(DESTDIR)$(USERUNITDIR)/agentmbx.service"
	.ci/package/manual uninstall "$(DESTDIR)$(DOCDIR)"

install-check: ## test make install from a copy of the tree, and go install from a local module proxy
	@GO=$(GO) .ci/install

release-check: ## check .goreleaser.yaml (needs goreleaser; make integration SUITES=goreleaser installs and runs it)
	goreleaser check

vulncheck: ## run govulncheck with the Go version of releases (VULNDB=URL selects a database)
	@GO=$(GO) .ci/vulncheck

bench-metrics: ## measure a scrape of a small and a large store, and the cost of metrics per push
	$(GO) test -run '^$$' -bench . ./admin/metrics

bench-evidence: ## measure the cost of evidence per push, claims from a small and a large outbox, and projections
	$(GO) test -run '^$$' -bench PushEvidence -benchtime 5s ./relay/evidence/embedded
	$(GO) test -run '^$$' -bench 'Claim|Evidence' -benchtime 300x -timeout 30m ./relay/evidence/file ./relay/evidence/postgres ./relay/store/sqlite
	$(GO) test -run '^$$' -bench Projection -benchtime 1x ./relay/evidence/sink

bench-alerts: ## compare pushes with and without webhooks that hang
	$(GO) test -run '^$$' -bench DeadChannels -benchtime 300x ./admin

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
