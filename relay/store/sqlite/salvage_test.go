package sqlite

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

func salvaged(t *testing.T, path string) *Salvage {
	t.Helper()
	s, err := OpenSalvage(t.Context(), path, restored, func(Signed) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// zeroRoots clears the root pages of tables and indexes.
func zeroRoots(t *testing.T, path string, names ...string) {
	t.Helper()
	b := readFile(t, path)
	if err := pagefile.Read(t.Context(), path, func(p *pagefile.File) error {
		roots, _ := p.Roots()
		for _, name := range names {
			clear(b[(roots[name]-1)*dbfile.PageSize:][:dbfile.PageSize])
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	writeFile(t, path, b)
}

// The page reader and SQLite agree about a sound store of any schema.
func TestSalvageOfASoundStoreMergesTheSame(t *testing.T) {
	t.Parallel()
	large := func(tx store.Tx) error { return push(tx, storetest.Mail(key("alpha"), key("gamma"), "large", 50000)) }
	copied, current := replaced(t, all(hosts, pushed("beta", "alpha", "m1"), block("aa")),
		all(large, heldNow("alpha", "large", late, "op"), pushed("beta", "alpha", "m2"), rotated("beta", "beta2", late), revoke("gamma", late),
			unblock(1), listTaken("one", early), listed("alpha", late, "beta2"), advertised("alpha", "one", late), ran("backup", late),
			stated("new", "1"), logged("backup", "{}", late)))
	stores := []string{current}
	for _, dump := range releasedSchemas(t) {
		stores = append(stores, foldedAt(t, restoreDump(t, dump)))
	}
	for i, path := range stores {
		direct, want := renewed(t, duplicate(t, copied), path, Renewal{})
		s, got := renewed(t, duplicate(t, copied), "", Renewal{Salvage: salvaged(t, path)})
		if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(accessOf(t, s), accessOf(t, direct)) {
			t.Errorf("store %d: got %+v; want %+v and the same access record", i, got, want)
		}
	}
}

// A block that replaced another is lost with its table: the older one must stay.
func TestSalvageLiftsNothingByAnIncompleteTable(t *testing.T) {
	t.Parallel()
	copied, current := replaced(t, all(hosts, block("aa")), all(unblock(1), denial4("aa", "operator", "new reason"), listTaken("one", early)))
	zeroRoots(t, current, "deny", "deny_host_ends", "deny_client_ends")
	s, done := renewed(t, copied, "", Renewal{Salvage: salvaged(t, current)})
	looks(t, s, func(r store.Reader) error { wantDenied(t, r, "aa"); return nil })
	if done.DenyLists != 0 || len(done.Warnings) != 1 || !strings.Contains(done.Warnings[0], "may be admitted again") {
		t.Errorf("got %+v; want a warning, and the deny list to be taken again", done)
	}
}

// An index shows that a key is revoked, but not that it was purged.
func TestSalvageWarnsOfAPurgeThatItCannotRepeat(t *testing.T) {
	t.Parallel()
	purge := func(tx store.Tx) error { return tx.(store.AccountTx).MarkPurging(key("gamma"), "acme", late) }
	copied, current := replaced(t, hosts, all(purge, logged("purge-account", "{}", late)))
	zeroRoots(t, current, "enrolments")
	s, done := renewed(t, copied, "", Renewal{Salvage: salvaged(t, current)})
	looks(t, s, func(r store.Reader) error { wantLive(t, r, "gamma", false); return nil })
	if !strings.Contains(strings.Join(done.Warnings, "\n"), "accounts purge") {
		t.Errorf("got %q; want a warning about purged accounts", done.Warnings)
	}
}

// A row that passes its table's constraints can still fail the merged store's check.
func TestSalvageFallsBackToAccess(t *testing.T) {
	t.Parallel()
	copied, current := replaced(t, hosts, all(revoke("gamma", late), listed("alpha", late, "beta")))
	damaged := salvaged(t, current)
	damaged.db.Conn.Fault = func(query string, _ bool) error {
		if strings.Contains(query, "FROM sender_lists") {
			return ErrDamaged
		}
		return nil
	}
	s, done := renewed(t, copied, "", Renewal{Salvage: damaged})
	looks(t, s, func(r store.Reader) error { wantLive(t, r, "gamma", false); return nil })
	if len(done.Warnings) != 1 || !strings.HasPrefix(done.Warnings[0], "only revocations") {
		t.Errorf("got %q; want a warning", done.Warnings)
	}
}

// After a kill, the newest commits are in the WAL, which SQLite does not read if
// the header is damaged.
func TestSalvageReadsTheWAL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := mustOpen(t, testOptions(dir))
	tell(t, s, hosts, revoke("gamma", late))
	before := readFile(t, filepath.Join(dir, FileName+"-wal"))
	tell(t, s, revoke("beta", late))
	wal := readFile(t, filepath.Join(dir, FileName+"-wal"))
	for len(wal) <= len(before) && wal[len(wal)-1] == before[len(wal)-1] { // the file is longer than its frames
		wal = wal[:len(wal)-1]
	}
	whole := readFile(t, filepath.Join(dir, FileName+"-wal"))
	for want, wal := range map[int][]byte{2: whole, 1: wal[:len(wal)-1]} { // the last commit is torn
		path := filepath.Join(t.TempDir(), FileName)
		db := readFile(t, filepath.Join(dir, FileName))
		clear(db[:100])
		writeFile(t, path, db)
		writeFile(t, path+"-wal", wal)
		if a, err := access(reader{Conn: salvaged(t, path).db.Conn}); err != nil || len(a.Revoked) != want {
			t.Errorf("got %d revocations, %v; want %d", len(a.Revoked), err, want)
		}
	}
}
