# Benchmarks. The Makefile includes this file.

.PHONY: bench bench-release bench-build bench-relay bench-replicas bench-cluster bench-fleet bench-check bench-turn bench-host bench-backup bench-restore bench-bucket bench-admin bench-trace bench-searches bench-accounts bench-metrics bench-evidence bench-alerts

bench: ## run every benchmark: relay, replicas, fleet, host, backups, bucket, admin API, traces, searches, accounts, metrics, alerts, evidence
	$(MAKE) bench-relay
	$(MAKE) bench-replicas
	$(MAKE) bench-cluster
	$(MAKE) bench-fleet
	$(MAKE) bench-host
	$(MAKE) bench-backup
	$(MAKE) bench-bucket
	$(MAKE) bench-admin
	$(MAKE) bench-trace
	$(MAKE) bench-searches
	$(MAKE) bench-accounts
	$(MAKE) bench-metrics
	$(MAKE) bench-alerts
	$(MAKE) bench-evidence

# The release that make compat checks against. A shallow clone may not have it.
RELEASE = $(shell sed -n 's/^const releaseCommit = "\(.......\).*/\1/p' .ci/compat/main_test.go)
RELEASE_BINARY = $(shell git cat-file -e '$(RELEASE)^{commit}' 2>/dev/null && echo bin/release-$(RELEASE))

# bench-release builds the release to compare with.
bench-release:
	$(if $(RELEASE_BINARY),$(MAKE) $(RELEASE_BINARY),@echo "git history does not have release $(RELEASE), so it is not measured" >&2)

# bench-build builds the programs that bench-relay and bench-turn run.
bench-build: build bench-release
	$(GO) -C cmd/agentmbx/bench/nats build -trimpath -o "$(CURDIR)/bin/bench" .

bench-relay: bench-build ## compare the relay with the release, NATS JetStream and a bare log (BENCH_FLAGS='-only one,batch')
	bin/bench -bin bin/agentmbx $(RELEASE_BINARY:%=-other %) $(BENCH_FLAGS)

bench-replicas: build ## compare replicas on PostgreSQL with SQLite (BENCH_FLAGS='-only one,wake'; needs PostgreSQL installed)
	$(GO) run -trimpath ./cmd/agentmbx/bench -replicas -bin bin/agentmbx $(BENCH_FLAGS)

bench-cluster: ## measure the database traffic of idle replicas, and the time of a failover (needs PostgreSQL installed)
	MBX_TEST_POSTGRES=required $(TEST) -tags integration -run '^$$' -bench ClusterIdle -benchtime 1x ./cmd/agentmbx/internal/e2e
	MBX_TEST_POSTGRES=required $(TEST) -tags integration -run '^$$' -bench ClusterFailover -benchtime 5x ./cmd/agentmbx/internal/e2e

bench-fleet: build ## run 10,000 hosts on an aged store through a backup, a restart, a restore and an overload (BENCH_FLAGS='-fleet-hosts 1000 -replicas')
	$(GO) run -trimpath ./cmd/agentmbx/bench -fleet -idle 60s -bin bin/agentmbx $(BENCH_FLAGS)

bin/release-%:
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && git archive $* | tar -xf - -C "$$source" && \
		$(GO) -C "$$source" build -trimpath -buildvcs=false -o "$(CURDIR)/$@" ./cmd/agentmbx

bench-check: ## test the benchmark's NATS module
	$(TOOL_TEST) -C cmd/agentmbx/bench/nats .

NATS_CLI = bin/natscli-v0.5.0/nats

bin/natscli-%/nats:
	GOBIN="$(CURDIR)/$(@D)" $(GO) install -trimpath github.com/nats-io/natscli/nats@$*

bench-turn: bench-build $(NATS_CLI) ## compare the time from send to inbox with the release and NATS, and count idle wake-ups (BENCH_FLAGS='-only turn,lan')
	bin/bench -hosts -bin bin/agentmbx -peer-cli $(NATS_CLI) -idle 2m $(RELEASE_BINARY:%=-other %) $(BENCH_FLAGS)

bench-host: bench-turn ## make bench-turn; measure a host's sealing, pushing, pulling and memory use
	$(GO) test -run '^$$' -bench 'Host(Seal|Open|Row)' ./relay/host
	$(GO) test -run '^$$' -bench 'Host(Push|Drain|Memory)' -benchtime 3x -timeout 30m ./relay/host

bench-restore: build bench-release ## compare backup, verify, drill and restore with the release and sqlite3, at 1,000 hosts (BENCH_FLAGS='-rounds 3')
	$(GO) run -trimpath ./cmd/agentmbx/bench -backups -fleet-hosts 1000 -rounds 1 -bin bin/agentmbx $(RELEASE_BINARY:%=-other %) $(BENCH_FLAGS)

bench-backup: export MBX_BENCH_MIB ?= 1024
bench-backup: bench-restore ## make bench-restore; measure backup, verify, drill, restore and a bucket round trip of a store of MBX_BENCH_MIB (default 1024)
	$(GO) test -run '^$$' -bench . -benchtime 1x -timeout 30m ./backup/...
	$(GO) test -run '^$$' -bench Offsite -benchtime 1x -timeout 30m ./cmd/agentmbx/internal/e2e

bench-bucket: build bench-release ## compare pushes and 1,000 hosts with the release when both have a bucket, and recover 100,000 waiting items (BENCH_FLAGS='-only recovery')
	$(GO) run -trimpath ./cmd/agentmbx/bench -bucket -window 15s -fleet-hosts 1000 -fleet-settle 5s -fleet-load 25s -bin bin/agentmbx $(RELEASE_BINARY:%=-other %) $(BENCH_FLAGS)

bench-admin: ## measure admin lists with a million items, holding a message to many hosts, the TUI's response to a key, and its idle traffic
	$(GO) test -run '^$$' -bench HoldBroadcast -benchtime 1x ./relay
	$(GO) test -run '^$$' -bench AdminLists -benchtime 100x -timeout 30m ./admin/service
	$(GO) test -run '^$$' -bench 'View|KeyPress' ./tui
	$(GO) test -run '^$$' -bench IdleTraffic -benchtime 1x -timeout 30m ./tui

bench-trace: ## measure a trace among a million dedup rows, and what tracing costs a push
	$(GO) test -run '^$$' -bench Trace -benchtime 20x -timeout 30m ./admin/service

SEARCH_BENCH = $(GO) run -trimpath ./cmd/agentmbx/bench -searches -rounds 3 -bin bin/agentmbx $(RELEASE_BINARY:%=-other %)

bench-searches: build bench-release ## compare searches of messages, items and hosts with the release, at 20,000 hosts and with 21 days of mail (BENCH_FLAGS='-fleet-cache DIR')
	$(SEARCH_BENCH) -fleet-hosts 20000 -fleet-days 1 $(BENCH_FLAGS)
	$(SEARCH_BENCH) -fleet-hosts 1000 -fleet-days 21 $(BENCH_FLAGS)

bench-accounts: ## measure account tokens, signed requests from an account's host, and the deny list
	$(GO) test -run '^$$' -bench Verify ./relay/authority/jwks
	$(GO) test -run '^$$' -bench AccountsHop ./relay
	$(GO) test -run '^$$' -bench Denied ./relay/store/sqlite

bench-metrics: ## measure a scrape of a small and a large store, and the cost of metrics per push
	$(GO) test -run '^$$' -bench . ./admin/metrics

bench-evidence: ## measure the cost of evidence per push, claims from a small and a large outbox, and projections
	$(GO) test -run '^$$' -bench PushEvidence -benchtime 5s ./relay/evidence/embedded
	$(GO) test -run '^$$' -bench 'Claim|Evidence' -benchtime 300x -timeout 30m ./relay/evidence/file ./relay/evidence/postgres ./relay/store/sqlite
	$(GO) test -run '^$$' -bench Projection -benchtime 1x ./relay/evidence/sink

bench-alerts: ## compare pushes with and without webhooks that hang
	$(GO) test -run '^$$' -bench DeadChannels -benchtime 300x ./admin/service
