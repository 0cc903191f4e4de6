package docs_test

import (
	"database/sql"
	"fmt"
	"os"
	"slices"
	"testing"

	_ "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestMain doubles as an SQL tool for scenes, which run the test binary as
// `$DOCS_SQL FILE STATEMENT`.
func TestMain(m *testing.M) {
	if os.Getenv("DOCS_SQL") != os.Args[0] || len(os.Args) != 3 {
		code := m.Run()
		testkit.RemoveProgram()
		os.Exit(code)
	}
	db, err := sql.Open("sqlite", "file:"+os.Args[1]+"?mode=rw")
	if err == nil {
		_, err = db.Exec(os.Args[2])
	}
	if err == nil {
		err = db.Close()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A procedure is a page, or some sections of it, whose commands a test runs.
type procedure struct {
	page     string
	sections []string // nil for the whole page
	except   []string // sections that another test runs
	scenes   []scene  // in the order of the page's sections
}

// installService is the start of a scene. Afterwards, operator commands use the service's store
// and variables, as they do in a root shell on a machine that has the package.
const installService = `
touch "$DOCS_STATE/service"`

// initRelay is installService followed by relay init. It does not start the relay.
const initRelay = installService + `
agentmbx relay init --public-url https://relay.example`

func (s *session) follow(procedures []procedure) {
	s.t.Helper()
	for _, proc := range procedures {
		p := read(s.t, proc.page)
		for _, section := range proc.sections {
			if !slices.ContainsFunc(p.blocks, func(b block) bool { return b.section == section }) {
				s.t.Fatalf("%s has no block under %q", p.name, section)
			}
		}
		if proc.sections != nil {
			p.blocks = slices.DeleteFunc(p.blocks, func(b block) bool { return !slices.Contains(proc.sections, b.section) })
		}
		p.blocks = slices.DeleteFunc(p.blocks, func(b block) bool { return slices.Contains(proc.except, b.section) })
		s.add(p, proc.scenes...)
	}
	s.run()
}
