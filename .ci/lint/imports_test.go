package lint

import (
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/agentmbx/agentmbx/"

const backupOrder = "imports point from drill to restore, offsite and backup, in that order"

// forbiddenImports states the rules of docs/develop/architecture.md. They apply outside tests.
// Each field lists packages; "/..." includes those below.
var forbiddenImports = []struct{ from, to, rule string }{
	{from: "relay/...", to: "backup/... admin/... tui/... railway/... cmd/...", rule: "imports point from cmd towards relay"},
	{from: "backup/...", to: "admin/... tui/... railway/... cmd/...", rule: "imports point from cmd towards relay"},
	{from: "backup", to: "backup/offsite backup/restore backup/drill", rule: backupOrder},
	{from: "backup/offsite", to: "backup/restore backup/drill", rule: backupOrder},
	{from: "backup/restore", to: "backup/drill", rule: backupOrder},
	{from: "admin/...", to: "tui/... railway/... cmd/...", rule: "imports point from cmd towards relay"},
	{
		from: "admin admin/api admin/describe admin/workflow admin/health admin/jobs admin/alert tui/...", to: "admin/service/...",
		rule: "only the wiring knows the implementation of the admin API",
	},
	{from: "tui/... railway/...", to: "cmd/...", rule: "imports point from cmd towards relay"},
	{
		from: "relay", to: "net/http database/sql relay/store/sqlite/... relay/store/postgres/...",
		rule: "the relay's rules know neither HTTP nor SQL",
	},
	{
		from: "relay/store/...", to: "relay relay/server/... relay/authority/...",
		rule: "a store knows nothing of the relay that uses it",
	},
	{
		from: "relay/util/...", to: "relay relay/store/... relay/host/... relay/client relay/server/... relay/authority/... relay/evidence/... relay/internal/...",
		rule: "a utility knows nothing of relays and hosts",
	},
	{from: "relay/wire", to: "relay relay/store/... relay/host/...", rule: "hosts and relays both build on the wire format"},
	{
		from: "relay/host/... relay/client", to: "relay relay/server/... relay/authority/... relay/store/...",
		rule: "a host knows a relay only through HTTP",
	},
	{
		from: "relay relay/server/... relay/authority/... relay/store/...", to: "relay/host/... relay/client",
		rule: "a relay knows a host only through HTTP",
	},
	{
		from: "tui/...", to: "admin/api/... relay/store/sqlite/... relay/store/postgres/...",
		rule: "the TUI works on any admin.API, local or remote",
	},
	{
		from: "cmd/agentmbx/internal/cmdutil/... cmd/agentmbx/internal/config/... cmd/agentmbx/internal/storage/... cmd/agentmbx/internal/daemon/...",
		to:   "cmd/agentmbx/internal/cli/...",
		rule: "commands call the other packages, never the reverse",
	},
}

// matches reports whether pkg is in a list of patterns.
func matches(patterns, pkg string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(pattern string) bool {
		if tree, ok := strings.CutSuffix(pattern, "/..."); ok {
			return strings.HasPrefix(pkg+"/", tree+"/")
		}
		return pkg == pattern
	})
}

// imports returns what a Go file imports. This module's packages are named by their folders.
func imports(t *testing.T, f file) (packages []string) {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), f.name, f.text, parser.ImportsOnly)
	if err != nil {
		t.Fatal(err)
	}
	for _, spec := range parsed.Imports {
		packages = append(packages, strings.TrimPrefix(strings.Trim(spec.Path.Value, `"`), module))
	}
	return packages
}

func TestImportsPointOneWay(t *testing.T) {
	t.Parallel()
	files := readAll(t, isProgram)
	for _, edge := range forbiddenImports {
		checked := 0
		for _, f := range files {
			if !matches(edge.from, path.Dir(f.name)) {
				continue
			}
			checked++
			for _, pkg := range imports(t, f) {
				if matches(edge.to, pkg) {
					t.Errorf("%s imports %s, but %s", f.name, pkg, edge.rule)
				}
			}
		}
		if checked == 0 {
			t.Errorf("no package matches %s", edge.from)
		}
	}
}

func TestProgramImportsNoTestSupport(t *testing.T) {
	t.Parallel()
	for _, f := range readAll(t, isProgram) {
		if matches("cmd/agentmbx/bench/...", path.Dir(f.name)) {
			continue
		}
		for _, pkg := range imports(t, f) {
			if supportsTests(pkg) {
				t.Errorf("%s imports %s, which is only for tests", f.name, pkg)
			}
		}
	}
}

// jwx v2 is no longer maintained, so it must stay easy to replace: see docs/develop/adr/0008-jwx-v2.md.
func TestOnlyAccountPackagesImportJWX(t *testing.T) {
	t.Parallel()
	const allowed = "relay/authority/... relay/host/account/..."
	importers := 0
	for _, f := range readAll(t, isGo) {
		for _, pkg := range imports(t, f) {
			if !matches("github.com/lestrrat-go/...", pkg) {
				continue
			}
			importers++
			if !matches(allowed, path.Dir(f.name)) {
				t.Errorf("%s imports %s; only %s may", f.name, pkg, allowed)
			}
		}
	}
	if importers == 0 {
		t.Error("no package imports jwx; remove this rule")
	}
}

// directTransports lists the files whose HTTP transports reach only this machine or the LAN.
var directTransports = []string{
	"admin/api/client.go",
	"admin/api/tunnel.go", // ssh makes the connection
	"cmd/agentmbx/internal/cli/evidencecmd/status.go",
	"cmd/agentmbx/internal/cli/railwaycmd/check.go",
	"cmd/agentmbx/internal/daemon/probes.go",
	"relay/host/lan/client.go",
}

// Any other HTTP transport must obey the proxy variables.
func TestTransportsUseTheProxy(t *testing.T) {
	t.Parallel()
	transport := regexp.MustCompile(`(netutil\.Transport\()?&http\.Transport\{`)
	isDirect := func(match []string) bool { return match[1] == "" }
	var got []string
	for _, f := range readAll(t, isProgram) {
		if slices.ContainsFunc(transport.FindAllStringSubmatch(f.text, -1), isDirect) {
			got = append(got, f.name)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, directTransports) {
		t.Errorf("transports without netutil.Transport: got %q; want %q", got, directTransports)
	}
}
