package sqlite

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

func mustSalvage(t *testing.T, path string) *Salvage {
	t.Helper()
	s, err := OpenSalvage(t.Context(), path, restoreTime, func(store.Signed) error { return nil })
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
//
//test:slow
func TestSalvageOfASoundStoreMergesTheSame(t *testing.T) {
	t.Parallel()
	large := func(tx store.Tx) error { return push(tx, storetest.Mail(key("alpha"), key("gamma"), "large", 50000)) }
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "m1"), blockHost("aa")),
		inSequence(large, holdItem("alpha", "large", late, "op"), pushItem("beta", "alpha", "m2"), rotateKey("beta", "beta2", late), revokeHost("gamma", late),
			unblockHost(1), putDenyList("one", early), putSenderList("alpha", late, "beta2"), putEncKeys("alpha", "one", late), finishedRun("backup", late),
			setState("new", "1"), appendLog("backup", "{}", late)))
	stores := []string{current}
	for _, dump := range releasedSchemas(t) {
		stores = append(stores, checkpointedFile(t, restoreDump(t, dump)))
	}
	for i, path := range stores {
		direct, want := mustRenew(t, copyOfFile(t, copied), path, RestoreOptions{})
		s, got := mustRenew(t, copyOfFile(t, copied), "", RestoreOptions{Salvage: mustSalvage(t, path)})
		if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(accessOf(t, s), accessOf(t, direct)) {
			t.Errorf("store %d: got %+v; want %+v and the same access record", i, got, want)
		}
	}
}

// A block that replaced another is lost with its table: the older one must stay.
func TestSalvageKeepsDenialsIfTheTableIsIncomplete(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, blockHost("aa")), inSequence(unblockHost(1), addDenial("aa", "operator", "new reason"), putDenyList("one", early)))
	zeroRoots(t, current, "deny", "deny_host_ends", "deny_client_ends")
	s, done := mustRenew(t, copied, "", RestoreOptions{Salvage: mustSalvage(t, current)})
	mustView(t, s, func(r store.Reader) error { wantDenied(t, r, "aa"); return nil })
	if done.DenyLists != 0 || len(done.Warnings) != 1 || !strings.Contains(done.Warnings[0], "may be admitted again") {
		t.Errorf("got %+v; want a warning, and the deny list to be taken again", done)
	}
}

// An index shows that a key is revoked, but not that it was purged.
func TestSalvageWarnsOfAPurgeThatItCannotRepeat(t *testing.T) {
	t.Parallel()
	purge := func(tx store.Tx) error { return tx.MarkPurging(key("gamma"), "acme", late) }
	copied, current := backupAndStore(t, enrolThreeHosts, inSequence(purge, appendLog("purge-account", "{}", late)))
	zeroRoots(t, current, "enrolments")
	s, done := mustRenew(t, copied, "", RestoreOptions{Salvage: mustSalvage(t, current)})
	mustView(t, s, func(r store.Reader) error { wantLive(t, r, "gamma", false); return nil })
	if !strings.Contains(strings.Join(done.Warnings, "\n"), "accounts purge") {
		t.Errorf("got %q; want a warning about purged accounts", done.Warnings)
	}
}

// A row that passes its table's constraints can still fail the merged store's check.
func TestSalvageFallsBackToAccess(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, enrolThreeHosts, inSequence(revokeHost("gamma", late), putSenderList("alpha", late, "beta")))
	damaged := mustSalvage(t, current)
	damaged.Conn.Fault = func(query string, _ bool) error {
		if strings.Contains(query, "FROM sender_lists") {
			return store.ErrDamaged
		}
		return nil
	}
	s, done := mustRenew(t, copied, "", RestoreOptions{Salvage: damaged})
	mustView(t, s, func(r store.Reader) error { wantLive(t, r, "gamma", false); return nil })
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
	applyChanges(t, s, enrolThreeHosts, revokeHost("gamma", late))
	before := readFile(t, filepath.Join(dir, FileName+"-wal"))
	applyChanges(t, s, revokeHost("beta", late))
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
		if a, err := revocation.Read(tables.Reader{Conn: mustSalvage(t, path).Conn}); err != nil || len(a.Revoked) != want {
			t.Errorf("got %d revocations, %v; want %d", len(a.Revoked), err, want)
		}
	}
}
