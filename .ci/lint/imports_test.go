package main

import (
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/agentmbx/agentmbx/"

// mayImport lists the packages of this module that each package may import outside its
// tests, as described in docs/architecture.md. An unlisted package fails the test.
var mayImport = map[string][]string{
	"cmd/agentmbx":                         {"cmd/agentmbx/internal/buildinfo", "cmd/agentmbx/internal/cli"},
	"cmd/agentmbx/clidoc":                  {},
	"admin":                                {"admin/internal/alerting", "admin/internal/backupjobs", "admin/internal/health", "admin/internal/errkind", "admin/internal/leader", "admin/internal/logtext", "relay/store/storeio", "admin/jobs", "backup", "backup/drill", "backup/offsite", "relay", "relay/delivery", "relay/evidence", "relay/evidence/embedded", "relay/host/relayclient", "relay/store", "relay/wire"},
	"admin/api":                            {"admin", "admin/jobs", "backup", "relay", "relay/evidence", "relay/ratelimit", "relay/store", "relay/wire"},
	"admin/internal/health":                {"relay/store/storeio", "relay/store", "relay/wire"},
	"relay/fault":                          {},
	"admin/internal/alerting":              {"admin/internal/health", "relay/store/storeio", "relay/store"},
	"admin/internal/backupjobs":            {"admin/internal/alerting", "admin/internal/health", "admin/internal/errkind", "admin/internal/leader", "relay/store/storeio", "admin/jobs", "backup", "backup/drill", "backup/offsite", "relay", "relay/evidence", "relay/evidence/embedded", "relay/store", "relay/store/sqlite", "relay/wire"},
	"admin/internal/errkind":               {},
	"admin/internal/logtext":               {"backup", "backup/drill", "relay/wire"},
	"admin/internal/liveness":              {},
	"admin/internal/leader":                {"admin/internal/liveness", "relay/store/storeio", "admin/jobs", "relay/store"},
	"relay/store/storeio":                  {"relay/store"},
	"admin/jobs":                           {"admin/internal/liveness", "relay/store/storeio", "relay/input", "relay/store"},
	"admin/metrics":                        {"admin", "admin/jobs", "relay", "relay/evidence", "relay/server", "relay/store"},
	"backup":                               {"relay/store", "relay/store/owner", "relay/store/sqlite", "relay/wire"},
	"backup/drill":                         {"backup", "relay", "relay/authority", "relay/host/relayclient", "relay/server", "relay/store", "relay/store/owner", "relay/store/sqlite", "relay/wire"},
	"backup/offsite":                       {"backup", "backup/drill", "relay/store", "relay/store/owner", "relay/store/sqlite", "relay/wire"},
	"backup/offsite/s3test":                {}, // for tests
	"relay/store/capability":               {"relay/store"},
	"railway":                              {"relay/host/relayclient", "relay/store", "relay/wire"},
	"relay":                                {"relay/store/storeio", "relay/internal/telemetry", "relay/ratelimit", "relay/store", "relay/store/owner", "relay/wire"},
	"relay/authority":                      {"relay"},
	"relay/authority/jwks":                 {"relay", "relay/store/storeio", "relay/store", "relay/wire"},
	"relay/authority/jwks/jwkstest":        {"relay/wire"},
	"relay/authority/devissuer":            {"relay/ratelimit", "relay/wire"},
	"relay/delivery":                       {"relay/store/storeio", "relay/store", "relay/wire"},
	"relay/evidence":                       {"relay/wire"},
	"relay/evidence/embedded":              {"relay", "relay/evidence", "relay/evidence/internal/backend", "relay/store/storeio", "relay/store", "relay/wire"},
	"relay/evidence/file":                  {"relay/evidence", "relay/evidence/internal/backend", "relay/wire"},
	"relay/evidence/internal/backend":      {"relay/wire"},
	"relay/evidence/outboxtest":            {"relay/evidence", "relay/wire"},
	"relay/evidence/postgres":              {"relay/evidence", "relay/evidence/internal/backend", "relay/internal/pgdriver", "relay/wire"},
	"relay/evidence/postgres/postgrestest": {},
	"relay/evidence/sink":                  {"relay/evidence", "relay/evidence/internal/backend"},
	"relay/evidence/sink/clickhousetest":   {},
	"relay/evidence/watch":                 {"relay/evidence"},
	"relay/host":                           {"relay/host/account", "relay/host/homefile", "relay/host/internal/doctor", "relay/host/internal/hostdb", "relay/host/internal/hostdir", "relay/host/lan", "relay/host/relayclient", "relay/store/owner", "relay/wire"},
	"relay/host/account":                   {"relay/host/homefile", "relay/host/relayclient", "relay/wire"},
	"relay/host/homefile":                  {"relay/store/owner"},
	"relay/host/internal/doctor":           {"relay/host/account", "relay/host/internal/hostdb", "relay/host/internal/hostdir", "relay/host/relayclient", "relay/wire"},
	"relay/host/internal/hostdb":           {"relay/host/account", "relay/host/homefile", "relay/wire"},
	"relay/host/internal/hostdir":          {"relay/host/homefile", "relay/host/relayclient", "relay/wire"},
	"relay/host/lan":                       {"relay/internal/progress", "relay/ratelimit", "relay/wire"},
	"relay/host/relayclient":               {"relay/internal/progress", "relay/wire"},
	"relay/internal/telemetry":             {"relay/store/storeio", "relay/store", "relay/wire"},
	"relay/internal/budget":                {},
	"relay/internal/connlimit":             {},
	"relay/internal/progress":              {},
	"relay/store/testdb":                   {"relay/store", "relay/store/sqlite", "relay/wire"}, // for tests
	"relay/internal/slowlink":              {},                                                  // for tests
	"relay/input":                          {},
	"relay/load":                           {"relay", "relay/host/relayclient", "relay/internal/driver", "relay/wire"},
	"relay/internal/driver":                {},
	"relay/display":                        {"relay/wire"},
	"relay/loopback":                       {},
	"relay/outbound":                       {},
	"relay/outbound/proxytest":             {}, // for tests
	"relay/backoff":                        {},
	"relay/safefile":                       {},
	"relay/safefile/sharetest":             {}, // for tests
	"relay/internal/migration":             {},
	"relay/internal/sqlitefile":            {"relay/store/owner"},
	"relay/internal/claim":                 {"relay/store/owner"},
	"relay/internal/sqlitec":               {},
	"relay/internal/sqliteos":              {},
	"relay/internal/walvfs":                {},
	"relay/certfile":                       {},
	"relay/certfile/certtest":              {}, // for tests
	"relay/httpserve":                      {},
	"relay/ratelimit":                      {},
	"relay/server":                         {"relay", "relay/internal/budget", "relay/internal/connlimit", "relay/internal/progress", "relay/store", "relay/wire"},
	"relay/store":                          {"relay/wire"},
	"relay/store/owner":                    {},
	"relay/store/storetest":                {"relay/store", "relay/wire"},
	"relay/store/sqlite":                   {"relay/store", "relay/store/internal/dump", "relay/store/internal/tables", "relay/store/owner", "relay/store/sqlite/internal/dbfile", "relay/store/sqlite/internal/merge", "relay/store/sqlite/internal/rekey", "relay/store/sqlite/internal/salvage", "relay/store/sqlite/internal/tsimport", "relay/wire"},
	"relay/store/sqlite/internal/dbfile":   {"relay/store", "relay/store/internal/tables", "relay/store/owner", "relay/wire"},
	"relay/store/sqlite/internal/merge":    {"relay/store", "relay/store/internal/tables", "relay/store/sqlite/internal/dbfile", "relay/store/sqlite/internal/rekey", "relay/store/sqlite/internal/salvage", "relay/wire"},
	"relay/store/sqlite/internal/pagefile": {"relay/store/internal/tables", "relay/store/sqlite/internal/dbfile"},
	"relay/store/sqlite/internal/rekey":    {"relay/store", "relay/store/internal/tables", "relay/store/sqlite/internal/pagefile", "relay/wire"},
	"relay/store/sqlite/internal/salvage":  {"relay/store", "relay/store/internal/tables", "relay/store/sqlite/internal/dbfile", "relay/store/sqlite/internal/pagefile", "relay/wire"},
	"relay/store/sqlite/internal/tsimport": {"relay/store", "relay/store/internal/tables", "relay/store/owner", "relay/store/sqlite/internal/dbfile", "relay/wire"},
	"relay/store/internal/dump":            {},
	"relay/store/internal/tables":          {"relay/store", "relay/wire"},
	"relay/store/postgres":                 {"relay/internal/pgdriver", "relay/store", "relay/store/internal/dump", "relay/store/internal/tables", "relay/store/sqlite", "relay/wire"},
	"relay/store/postgres/pgtest":          {"relay/evidence/postgres/postgrestest", "relay/store/postgres"}, // for tests
	"relay/internal/pgdriver":              {},
	"relay/wire":                           {},
	"relay/wire/wiretest":                  {"relay/wire"},
	"tui":                                  {"admin", "admin/jobs", "backup", "backup/drill", "backup/offsite", "relay", "relay/evidence", "relay/store", "relay/wire", "tui/internal/widget", "tui/noquery"},
	"docs":                                 {}, // tests only
	"tui/internal/widget":                  {},
	"tui/noquery":                          {},
	"relay/bench":                          {"relay/bench/internal/harness"},
	"relay/bench/internal/harness":         {"relay", "relay/authority", "relay/evidence/postgres/postgrestest", "relay/host/relayclient", "relay/internal/driver", "relay/load", "relay/server", "relay/store", "relay/store/sqlite", "relay/wire"},
}

// layers orders the packages under cmd/agentmbx/internal. Each may import the
// libraries and the packages of earlier layers.
var layers = [][]string{
	{"cmdutil", "systemd", "clitest", "e2e"},
	{"config", "demo"},
	{"buildinfo", "storage", "cli/hostcmd", "cli/accountcmd", "cli/evidencecmd"},
	{"daemon"},
	{"cli/connect", "cli/railwaycmd"},
	{"cli/relaycmd", "cli/backupcmd", "cli/supportcmd"},
	{"cli/admincmd"},
	{"cli"},
}

// utilities are the packages that any other may import.
var utilities = []string{"relay/store/capability", "relay/backoff", "relay/certfile", "relay/display", "relay/fault", "relay/httpserve", "relay/input", "relay/internal/claim", "relay/internal/migration", "relay/internal/sqlitec", "relay/internal/sqlitefile", "relay/internal/sqliteos", "relay/internal/walvfs", "relay/loopback", "relay/outbound", "relay/safefile"}

func TestImportsPointOneWay(t *testing.T) {
	out, err := exec.Command("go", "list", "-f", "{{.ImportPath}} {{join .Imports \" \"}}", module+"...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	mayImport := maps.Clone(mayImport)
	for _, layer := range layers {
		earlier := slices.Sorted(maps.Keys(mayImport))
		for _, pkg := range layer {
			mayImport["cmd/agentmbx/internal/"+pkg] = earlier
		}
	}
	seen := 0
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		pkg := strings.TrimPrefix(fields[0], module)
		allowed, known := mayImport[pkg]
		if !known {
			t.Errorf("%s is not on the map", pkg)
		}
		seen++
		for _, imp := range fields[1:] {
			ours, is := strings.CutPrefix(imp, module)
			if is && !slices.Contains(allowed, ours) && !slices.Contains(utilities, ours) {
				t.Errorf("%s imports %s; the map allows %v", pkg, ours, allowed)
			}
		}
	}
	if seen != len(mayImport) {
		t.Errorf("got %d packages; want the %d of the map", seen, len(mayImport))
	}
}

// The image's build context and make install name these folders, so no other may hold code.
func TestTopLevelFolders(t *testing.T) {
	folders := []string{"admin", "backup", "cmd", "docs", "railway", "relay", "tui"}
	for pkg := range mayImport {
		if top, _, _ := strings.Cut(pkg, "/"); !slices.Contains(folders, top) {
			t.Errorf("%s is outside the top-level folders %v", pkg, folders)
		}
	}
}

// jwx v2 is no longer maintained, so it must stay easy to replace: see docs/adr/0008.
func TestOnlyAccountPackagesImportJWX(t *testing.T) {
	out, err := exec.Command("go", "list", "-tags", "integration", "-f", "{{.ImportPath}}/ {{.Imports}} {{.TestImports}} {{.XTestImports}}", module+"...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	importers := 0
	for line := range strings.Lines(string(out)) {
		pkg, imports, _ := strings.Cut(strings.TrimPrefix(line, module), " ")
		if !strings.Contains(imports, "github.com/lestrrat-go/") {
			continue
		}
		importers++
		if !strings.HasPrefix(pkg, "relay/authority/") && !strings.HasPrefix(pkg, "relay/host/account/") {
			t.Errorf("%s imports jwx; only relay/authority and relay/host/account may", pkg)
		}
	}
	if importers == 0 {
		t.Error("no package imports jwx; remove this test")
	}
}
