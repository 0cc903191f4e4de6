# Installation, packages and releases. The Makefile includes this file.

.PHONY: package install uninstall install-check release-check release-tested vulncheck

# GOARCH selects the package's processor, but the tool that builds it runs on this machine.
package: ## build the Debian package in dist (GOARCH=amd64 or arm64 selects the processor)
	@$(GO) list -m >/dev/null || { echo "make package needs Go $$(sed -n 's/^go //p' go.mod) or newer: see docs/deploy/install.md" >&2; exit 1; }
	@GO=$(GO) GOOS=$$($(GO) env GOHOSTOS) GOARCH=$$($(GO) env GOHOSTARCH) \
		$(GO) -C .ci/package run -trimpath . -root ../.. -arch "$$($(GO) env GOARCH)" -version "$(VERSION)"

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
	umask 022 && sed 's|/usr/local/bin/agentmbx|$(UNITPROGRAM)|' docs/install/agentmbx-work@.service > "$(DESTDIR)$(USERUNITDIR)/agentmbx-work@.service"

uninstall: ## remove the installed files; keeps stores, keys and settings
	rm -f "$(DESTDIR)$(BINDIR)/agentmbx" "$(DESTDIR)$(MANDIR)/man1/agentmbx.1" "$(DESTDIR)$(MANDIR)"/man1/agentmbx-*.1
	rm -f "$(DESTDIR)$(BASHDIR)/agentmbx" "$(DESTDIR)$(ZSHDIR)/_agentmbx" "$(DESTDIR)$(FISHDIR)/agentmbx.fish"
	rm -f "$(DESTDIR)$(UNITDIR)/agentmbx-relay.service" "$(DESTDIR)$(USERUNITDIR)/agentmbx.service" "$(DESTDIR)$(USERUNITDIR)/agentmbx-work@.service"
	.ci/package/manual uninstall "$(DESTDIR)$(DOCDIR)"

install-check: ## test make install from a copy of the tree, and go install from a local module proxy
	@GO=$(GO) .ci/install

release-check: ## check .goreleaser.yaml (needs goreleaser; make integration SUITES=goreleaser installs and runs it)
	goreleaser check

release-tested: ## fail unless .ci/run full has passed on this commit
	@commit=$$(git rev-parse HEAD) && grep -qsx "$$commit" bin/ci-full-passed || \
		{ echo "a release requires the full run: commit every change, then run .ci/run full" >&2; exit 1; }

vulncheck: ## run govulncheck with the Go version of releases (VULNDB=URL selects a database)
	@GO=$(GO) .ci/vulncheck
