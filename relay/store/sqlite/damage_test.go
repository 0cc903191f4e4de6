package sqlite

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// damagedStore returns the options of a closed store in which the page with the first
// item of queue "a" is overwritten, and the file's bytes from before.
func damagedStore(t *testing.T) (o Options, good []byte) {
	t.Helper()
	o = testOptions(t.TempDir())
	s := mustOpen(t, o)
	applyChanges(t, s, bigMail("a", "victim", 7000), bigMail("a", "next", 7000), bigMail("b", "1", 7000), bigMail("b", "2", 7000))
	checkedClose(t, s)
	good = readFile(t, s.path)
	bad := slices.Clone(good)
	page := bytes.LastIndex(bad, storetest.Mail(key("a"), key("s"), "victim", 7000).Wire) / dbfile.PageSize * dbfile.PageSize
	copy(bad[page:], bytes.Repeat([]byte{0xff}, dbfile.PageSize))
	writeFile(t, s.path, bad)
	return o, good
}

func TestDamageIsRememberedUntilRestored(t *testing.T) {
	t.Parallel()
	for name, touch := range map[string]func(s *Store) error{
		"read": func(s *Store) error {
			return s.View(t.Context(), func(r store.Reader) error {
				return r.Page(key("a"), 0, 9, func(store.Item) bool { return true })
			})
		},
		"write": func(s *Store) error { return s.Update(t.Context(), acking("a", 1)) },
		"check": func(s *Store) error { return s.Check(t.Context()) },
		"scan":  func(s *Store) error { return s.ScanItems(t.Context(), func(store.Item) error { return nil }) },
	} {
		t.Run(name, func(t *testing.T) {
			o, good := damagedStore(t)
			s := mustOpen(t, o)
			if err := touch(s); !errors.Is(err, store.ErrDamaged) || !errors.Is(s.Damage(), store.ErrDamaged) {
				t.Errorf("got %v and damage %v; want ErrDamaged twice", err, s.Damage())
			}
			_ = s.Close()
			if s = mustOpen(t, o); s.Damage() == nil {
				t.Error("after a restart: got no damage; want it remembered")
			}
			_ = s.Close()
			writeFile(t, s.path, good)
			if s = mustOpen(t, o); s.Damage() != nil {
				t.Errorf("after a restore: got %v; want no damage", s.Damage())
			}
			if _, err := os.Stat(filepath.Join(o.Dir, damageMarker)); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("marker: got %v; want it removed", err)
			}
		})
	}
}

func TestDamageFailsOnlyItsOwnCallInAGroup(t *testing.T) {
	t.Parallel()
	o, _ := damagedStore(t)
	s := openWithoutWriter(t, o)
	defer s.Close() // it would fail the check at the end of the test
	errs := s.serveAll(inserting("b", "3"), acking("a", 1), inserting("b", "4"))
	if errs[0] != nil || !errors.Is(errs[1], store.ErrDamaged) || errs[2] != nil {
		t.Errorf("got %v; want only the ack to fail", errs)
	}
	if got := queued(t, s, "b"); !slices.Equal(got, []string{"1", "2", "3", "4"}) {
		t.Errorf("got %v; want each item once", got)
	}
}

func TestWrongCounterIsDamage(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	s := mustOpen(t, o)
	mustInsert(t, s, "a", "1")
	checkedClose(t, s)
	execFile(t, o.Dir, "UPDATE items SET bytes = bytes + 4096")
	s = mustOpen(t, o)
	defer s.Close()
	if err := s.Update(t.Context(), acking("a", 1)); !errors.Is(err, store.ErrDamaged) || s.Damage() == nil {
		t.Errorf("got %v and damage %v; want ErrDamaged twice", err, s.Damage())
	}
}
