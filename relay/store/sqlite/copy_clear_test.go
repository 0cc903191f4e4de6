package sqlite

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mailMark matches the mark that fills an item of markedMail. Its submatch is the item's ID.
var mailMark = regexp.MustCompile(`<<(m\d{5})>>`)

// markedMail pushes items of all sizes to a few queues, and acks, holds, releases and discards them.
type markedMail struct {
	rnd *rand.Rand
	n   int // items so far
}

func (m *markedMail) round(tx store.Tx) error {
	var errs []error
	queue := func() wire.PublicKey { return key(fmt.Sprint("queue ", m.rnd.IntN(5))) }
	for range 1 + m.rnd.IntN(30) {
		m.n++
		it := storetest.Mail(queue(), key("s"), fmt.Sprintf("m%05d", m.n), 1)
		it.Wire = bytes.Repeat([]byte("<<"+it.ID+">>"), 1+m.rnd.IntN(8000>>m.rnd.IntN(10)))
		it.Hash, it.Size = wire.Hash(it.Wire), int64(len(it.Wire))
		errs = append(errs, push(tx, it))
	}
	target := queue()
	var items []store.Item
	errs = append(errs, tx.Page(target, 0, 1<<30, func(it store.Item) bool { items = append(items, it); return true }))
	acked := m.rnd.IntN(len(items) + 1)
	if acked > 0 {
		_, err := tx.AckThrough(target, items[acked-1].Seq)
		errs = append(errs, err)
	}
	for _, it := range items[acked:] {
		switch m.rnd.IntN(6) {
		case 0:
			errs = append(errs, tx.Drop(it))
		case 1:
			errs = append(errs, tx.Hold(target, it.Seq, early, "operator", "why"))
		}
	}
	var held []store.Item
	errs = append(errs, tx.Held(func(h store.HeldItem) bool { held = append(held, h.Item); return true }))
	for _, it := range held {
		switch m.rnd.IntN(20) {
		case 0:
			errs = append(errs, tx.Drop(it))
		case 1:
			_, err := tx.Release(it.Target, it.Seq)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// goneMail returns the IDs of the marks in a file that belong to no queued or held item.
func goneMail(t *testing.T, path string, stored []string) (ids []string) {
	t.Helper()
	for _, match := range mailMark.FindAllSubmatch(readFile(t, path), -1) {
		ids = append(ids, string(match[1]))
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id string) bool { return slices.Contains(stored, id) })
}

// mustCopyPages copies a store's pages as they are, and returns the copy's path.
func mustCopyPages(t *testing.T, s *Store) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "pages.db")
	testkit.NoError(t, s.CopyForSalvage(t.Context(), path, nil))
	return path
}

func TestCopyHasNoTraceOfRemovedMail(t *testing.T) {
	t.Parallel()
	seed := storetest.Seed(t)
	for name, format := range map[string][]string{
		"a new store":           nil,
		"free pages that stay":  {"PRAGMA auto_vacuum = none", "VACUUM"},
		"pages of another size": {"PRAGMA journal_mode = delete", "PRAGMA page_size = 1024", "VACUUM", "PRAGMA journal_mode = wal"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := testOptions(t.TempDir())
			checkedClose(t, mustOpen(t, o))
			execFile(t, o.Dir, format...)
			s, mail := mustOpen(t, o), &markedMail{rnd: rand.New(rand.NewPCG(seed, 1))}
			for range 3 {
				for range 20 {
					applyChanges(t, s, mail.round)
				}
				var stored []string
				mustView(t, s, func(r store.Reader) error {
					return r.(tables.Reader).Conn.Query(func(r tables.Row) error { stored = append(stored, r.Text(0)); return nil }, "SELECT item_id FROM items UNION SELECT item_id FROM quarantine")
				})
				if len(goneMail(t, mustCopyPages(t, s), stored)) == 0 {
					t.Fatal("the store has no trace to clear")
				}
				wantOnlyStoredMail(t, mustCopy(t, s, CopyOptions{}), stored)
				wantOnlyStoredMail(t, mustCopy(t, s, CopyOptions{Redact: true}), nil)
			}
		})
	}
}

// wantOnlyStoredMail checks that a copy is sound, and has the stored items and no mark of another.
func wantOnlyStoredMail(t *testing.T, path string, stored []string) {
	t.Helper()
	if gone := goneMail(t, path, stored); len(gone) > 0 {
		t.Errorf("got traces of %d removed items, such as %s", len(gone), gone[0])
	}
	var checksum Checksum
	_, _ = checksum.Write(readFile(t, path))
	if present, matches := checksum.Verify(); !present || !matches {
		t.Errorf("got checksum present %v, right %v; want both", present, matches)
	}
	f := openFile(t, path)
	c, err := f.Contents(t.Context(), ContentsOptions{Wires: true})
	testkit.NoError(t, err, f.Check(t.Context()))
	if items := c.Parts[PartItems].Rows + c.Parts[PartHeld].Rows; c.BadWires > 0 || items != int64(len(stored)) {
		t.Errorf("got %d items, %d of them damaged; want %d sound ones", items, c.BadWires, len(stored))
	}
}

// The copy before a migration is cleared as it is written, also if it is encrypted.
func TestUpgradeCopyHasNoTraceOfRemovedMail(t *testing.T) {
	t.Parallel()
	const pushAndAck = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50)
		INSERT INTO items (target_pubkey, seq, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, wire)
		SELECT zeroblob(32), i, 'envelope', 'gone', zeroblob(32), 'host', zeroblob(32), 1, 1, CAST(replace(hex(zeroblob(i * i)), '00', '<<m00001>>') AS BLOB) FROM n;
		DELETE FROM items WHERE item_id = 'gone'`
	id := testkit.AgeIdentity()
	for i, dump := range releasedSchemas(t) {
		t.Run(filepath.Base(dump), func(t *testing.T) {
			before := contentAt(t, restoreDump(t, dump), nil)
			o := testOptions(restoreDump(t, dump))
			execFile(t, o.Dir, pushAndAck)
			if len(goneMail(t, filepath.Join(o.Dir, FileName), nil)) == 0 {
				t.Fatal("the store has no trace to clear")
			}
			o.Upgrade.Log = slog.New(slog.DiscardHandler)
			if i%2 == 0 {
				o.Upgrade.Recipients = []age.Recipient{id.Recipient()}
			}
			checkedClose(t, mustOpen(t, o))
			path := upgradeCopies(t, o.Dir, 1)[0]
			data := readFile(t, path)
			if strings.HasSuffix(path, ".age") {
				data = testkit.Must(io.ReadAll(testkit.Must(age.Decrypt(bytes.NewReader(data), id))))
			}
			if mailMark.Match(data) {
				t.Error("got a trace of removed mail")
			}
			wantCopyOf(t, data, i+1, before)
		})
	}
}

// Clearing must not repair a page, or the damage of a store would pass unnoticed.
func TestCopyOfADamagedPageIsDamaged(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(page []byte){
		"a cell is missing":          func(page []byte) { page[4]-- },
		"a wrong count of fragments": func(page []byte) { page[7]++ },
		"a cell is listed twice":     func(page []byte) { copy(page[8:10], page[10:12]) },
	} {
		t.Run(name, func(t *testing.T) {
			o := testOptions(t.TempDir())
			s := mustOpen(t, o)
			applyChanges(t, s, pushItem("a", "s", "1"), pushItem("a", "s", "2"), pushItem("a", "s", "3"))
			var root int64
			mustView(t, s, func(r store.Reader) (err error) {
				root, err = r.(tables.Reader).Conn.Int("SELECT rootpage FROM sqlite_schema WHERE name = 'items'")
				return err
			})
			checkedClose(t, s)
			file := readFile(t, s.path)
			damage(file[(root-1)*dbfile.PageSize:])
			testkit.NoError(t, os.WriteFile(s.path, file, 0o600))
			s = testkit.Must(Open(t.Context(), o))
			defer s.Close()
			if err := openFile(t, mustCopy(t, s, CopyOptions{})).Check(t.Context()); !Damaged(err) {
				t.Errorf("got %v; want damage", err)
			}
		})
	}
}
