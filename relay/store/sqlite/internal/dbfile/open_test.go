package dbfile

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/internal/walvfs"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

func TestEveryOpenerSetsFullSync(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "a.db")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	const query = "SELECT fullfsync + checkpoint_fullfsync FROM pragma_fullfsync, pragma_checkpoint_fullfsync"
	var set int64
	read := func(c *tables.Conn) error {
		_, err := c.One(func(r tables.Row) { set = r.Int(0) }, query)
		return err
	}
	readConn := func(c *tables.Conn, err error) error {
		if err != nil {
			return err
		}
		return errors.Join(read(c), c.Close())
	}
	readDB := func(db *sqlitefile.DB, err error) error {
		if err != nil {
			return err
		}
		return errors.Join(db.QueryRow(query).Scan(&set), db.Close())
	}
	for name, open := range map[string]func() error{
		"Open":               func() error { return readConn(Open(path, "rw", nil)) },
		"OpenVFS":            func() error { return readConn(OpenVFS(walvfs.Joined, path, "rw", []string{"synchronous(full)"})) },
		"OpenURI":            func() error { return readConn(OpenURI("file:"+path, path)) },
		"OpenImmutable":      func() error { return readConn(OpenImmutable(path)) },
		"With":               func() error { return With(path, PrivatePragmas, read) },
		"sqlitefile.Open":    func() error { return readDB(sqlitefile.Open(path, "rw")) },
		"sqlitefile.OpenURI": func() error { return readDB(sqlitefile.OpenURI(path, url.Values{"mode": {"ro"}})) },
	} {
		set = 0
		if err := open(); err != nil || set != 2 {
			t.Errorf("%s: got %d of the two settings, %v; want both", name, set, err)
		}
	}
}

func TestNoOpenerBypassesConfigure(t *testing.T) {
	t.Parallel()
	opens := regexp.MustCompile(`sql\.Open\("sqlite"|\.Driver\{\}|\)\.NewBackup\(|Xsqlite3_open`)
	module, openers := os.DirFS("../../../../.."), 0
	err := fs.WalkDir(module, ".", func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path == ".git", path == ".ci", path == "cmd/agentmbx/bench", path == "relay/store/testdb", path == "backup/internal/backuptest": // not in the program
			if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		case !strings.HasSuffix(path, ".go"), strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(module, path)
		n := len(opens.FindAll(source, -1))
		if n > strings.Count(string(source), "sqliteos.Configure(") {
			t.Errorf("%s opens SQLite without sqliteos.Configure", path)
		}
		openers += n
		return err
	})
	if err != nil || openers == 0 {
		t.Errorf("got %d openers, %v; want some", openers, err)
	}
}
