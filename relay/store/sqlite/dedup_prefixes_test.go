package sqlite

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var trafficStart = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// deliver queues items and acks them, which leaves only their dedup rows.
func deliver(t testing.TB, s *Store, items []store.Item) {
	t.Helper()
	testkit.NoError(t, s.Update(t.Context(), func(tx store.Tx) (err error) {
		heads := map[wire.PublicKey]int64{}
		for _, it := range items {
			if heads[it.Target], err = tx.Insert(it); err != nil {
				return err
			}
		}
		for target, seq := range heads {
			if _, err := tx.AckThrough(target, seq); err != nil {
				return err
			}
		}
		return nil
	}))
}

func pruneBefore(t testing.TB, s *Store, before time.Time) {
	t.Helper()
	testkit.NoError(t, s.Update(t.Context(), func(tx store.Tx) error {
		rows, err := tx.Prunable(before, 1<<30)
		if err == nil {
			_, err = tx.Forget(rows, before)
		}
		return err
	}))
}

func queryInt(t testing.TB, s *Store, query string) (n int64) {
	t.Helper()
	testkit.NoError(t, s.View(t.Context(), func(r store.Reader) (err error) { n, err = r.(tables.Reader).Conn.Int(query); return err }))
	return n
}

// readAndAcked returns the items of messages that are evenly spread over some days, in order
// of acceptance. Each is delivered within a second, and acked within six hours.
func readAndAcked(days, perDay int) (items []store.Item) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for i := range days * perDay {
		sent := trafficStart.Add(time.Duration(i) * (24 * time.Hour / time.Duration(perDay)))
		id, from, to := wire.NewID(sent), key(fmt.Sprint("from", i%5)), key(fmt.Sprint("to", i%5))
		add := func(it store.Item, at time.Time) {
			it.AcceptedAt, it.ExpiresAt = at, at.Add(time.Hour)
			items = append(items, it)
		}
		add(storetest.Mail(to, from, id, 10), sent)
		for _, delay := range []time.Duration{time.Second, 6 * time.Hour} {
			at := sent.Add(time.Millisecond + time.Duration(rnd.Int64N(int64(delay))))
			receipt := wire.Receipt{Msg: id, Recipient: "reviewer@laptop", Seq: at.UnixMilli()}
			add(storetest.Mail(from, to, receipt.ID(), 10), at)
		}
	}
	slices.SortFunc(items, func(a, b store.Item) int { return a.AcceptedAt.Compare(b.AcceptedAt) })
	return items
}

// Run with -v to see the size while the store fills, and once pruning keeps pace.
//
//test:slow
func TestMessageLeavesAtMost700Bytes(t *testing.T) {
	t.Parallel()
	const horizon, perDay, limit = 21, 250, 700
	o := testOptions(t.TempDir())
	o.SeqNow = trafficStart.UnixMilli // real seqs follow the clock, so they take six bytes
	s := mustOpen(t, o)
	const fileSize = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
	empty, day := queryInt(t, s, fileSize), 0
	for items := range slices.Chunk(readAndAcked(2*horizon+1, perDay), 3*perDay) {
		for group := range slices.Chunk(items, 50) {
			deliver(t, s, group)
		}
		pruneBefore(t, s, items[len(items)-1].AcceptedAt.AddDate(0, 0, -horizon))
		if day++; day%horizon != 0 {
			continue
		}
		testkit.NoError(t, s.Maintain(t.Context()))
		size := (queryInt(t, s, fileSize) - empty) / (horizon * perDay)
		t.Logf("day %d: %d bytes a message", day, size)
		if rows := queryInt(t, s, "SELECT count(*) FROM dedup"); size > limit || rows < 3*(horizon*perDay-perDay/10) {
			t.Errorf("day %d: got %d bytes a message in %d rows; want at most %d, and three rows each", day, size, rows, limit)
		}
	}
	testkit.NoError(t, s.Check(t.Context()))
}

// idShapes make the ID of the ith item.
var idShapes = map[string]func(i int) string{
	"ULIDs of any age":   func(i int) string { return wire.NewID(trafficStart.AddDate(0, 0, i*7919%2000-1000)) },
	"one millisecond":    func(i int) string { return fmt.Sprintf("01%024d", i) },
	"a few milliseconds": func(i int) string { return fmt.Sprintf("%010d%016d", i%7, i) },
	"one message":        func(i int) string { return fmt.Sprintf("receipt:01JB2Q3R4S5T6V7W8X9YZABCDE:a@b:%d", i) },
	"one ID":             func(int) string { return "01JB2Q3R4S5T6V7W8X9YZABCDE" },
	"kind in the prefix": func(i int) string {
		return fmt.Sprintf("%s%016d", []string{"areceipt:a", "receipt:receipt:aa", "expired:0123456789"}[i%3], i)
	},
	"short":               func(i int) string { return fmt.Sprint(i) },
	"a prefix of another": func(i int) string { return "receipt:0123456789abc"[:1+i%21] },
	"not ASCII": func(i int) string {
		return strings.Repeat("a", i%13) + []string{"é", "\x00", "\x7f", "\xff"}[i%4] + "0123456789"
	},
}

// wantFoundByTime fails the test unless a trace and the sweep both find every dedup row once,
// and no listed prefix matches more rows than the limit.
func wantFoundByTime(t *testing.T, s *Store) {
	t.Helper()
	testkit.NoError(t, s.Check(t.Context()))
	testkit.NoError(t, s.View(t.Context(), func(r store.Reader) error {
		want, err := r.(tables.Reader).Conn.Collect(tables.DedupKeyOf,
			"SELECT sender_pubkey, item_id, target_pubkey FROM dedup ORDER BY accepted_at DESC, item_id DESC, sender_pubkey DESC, target_pubkey DESC")
		testkit.NoError(t, err)
		end := trafficStart.AddDate(1, 0, 0)
		var traced []store.DedupKey
		for next, more := (store.CopyCursor{AcceptedAt: end}), true; more && len(traced) <= len(want); {
			more = false
			testkit.NoError(t, r.(tables.Reader).CopiesBefore(next, store.CopyQuery{}, func(_ store.Copy, at store.CopyCursor) bool {
				traced, next = append(traced, at.Row), at
				more = len(traced)%7 == 0
				return !more
			}))
		}
		if !slices.Equal(traced, want) {
			t.Errorf("got a trace of %d rows; want %d, newest first", len(traced), len(want))
		}
		prunable, err := r.Prunable(end, len(want)+1)
		byKey := func(a, b store.DedupKey) int {
			return cmp.Or(cmp.Compare(a.ItemID, b.ItemID), bytes.Compare(a.Sender[:], b.Sender[:]))
		}
		slices.SortFunc(prunable, byKey)
		if slices.SortFunc(want, byKey); !slices.Equal(prunable, want) {
			t.Errorf("got %d prunable rows; want %d", len(prunable), len(want))
		}
		return err
	}))
	const most = "SELECT ifnull(max((SELECT count(*) FROM dedup WHERE item_id >= prefix AND item_id < prefix || char(127))), 0) FROM dedup_prefixes"
	if n := queryInt(t, s, most); n > tables.MaxSamePrefix {
		t.Errorf("got a listed prefix of %d rows; want at most %d", n, tables.MaxSamePrefix)
	}
}

// itemsWithIDs returns n items, three to a millisecond.
func itemsWithIDs(n int, id func(int) string) (items []store.Item) {
	for i := range n {
		it := storetest.Mail(key("target"), key(fmt.Sprint(i)), id(i), 10)
		it.AcceptedAt = trafficStart.Add(time.Duration(i/3) * time.Millisecond)
		items = append(items, it)
	}
	return items
}

func TestDedupRowsAreFoundByTimeWhateverTheirIDs(t *testing.T) {
	t.Parallel()
	for name, id := range idShapes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := mustOpen(t, testOptions(t.TempDir()))
			items := itemsWithIDs(240, id)
			for _, n := range []int{1, 1, 30, 31, 1, 1, 5, 170} { // up to MaxSamePrefix, and past it
				deliver(t, s, items[:n])
				items = items[n:]
				wantFoundByTime(t, s)
			}
			pruneBefore(t, s, trafficStart.Add(30*time.Millisecond))
			if n := queryInt(t, s, "SELECT count(*) FROM dedup"); n != 150 {
				t.Errorf("got %d rows; want the newest 150", n)
			}
			wantFoundByTime(t, s)
			pruneBefore(t, s, trafficStart.Add(time.Hour))
			if n := queryInt(t, s, "SELECT (SELECT count(*) FROM dedup) + (SELECT count(*) FROM dedup_prefixes)"); n != 0 {
				t.Errorf("got %d rows and prefixes; want none", n)
			}
		})
	}
}

// Imports, merges and operators write dedup rows with plain SQL.
func TestDedupRowsAreFoundByTimeAfterAnyStatement(t *testing.T) {
	t.Parallel()
	for _, statement := range []string{
		`INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at)
			SELECT randomblob(32), item_id, target_pubkey, wire_hash, seq, accepted_at FROM dedup`,
		"UPDATE dedup SET accepted_at = accepted_at - 1 WHERE seq % 2",
		"UPDATE dedup SET item_id = 'x' || item_id WHERE seq % 2",
		"UPDATE dedup SET target_pubkey = zeroblob(32)",
		"DELETE FROM dedup WHERE seq % 2",
		"DELETE FROM dedup",
	} {
		s := mustOpen(t, testOptions(t.TempDir()))
		deliver(t, s, itemsWithIDs(30, func(i int) string { return fmt.Sprintf("%010d%016d", i/2, i) }))
		mustUpdate(t, s, func(x *tables.Tx) error { return x.Conn.Run(statement) })
		wantFoundByTime(t, s)
	}
}

func TestCheckComparesDedupRowsWithTheirPrefixes(t *testing.T) {
	t.Parallel()
	for statement, want := range map[string]string{
		"DELETE FROM dedup_prefixes":                              "dedup row is missing from the list of prefixes",
		"INSERT INTO dedup_prefixes VALUES (1, '0123456789')":     "listed prefix has no dedup row",
		"UPDATE dedup_prefixes SET accepted_at = accepted_at + 1": "listed prefix has no dedup row",
		"UPDATE dedup_prefixes SET abbreviated = prefix":          "dedup row is missing from the list of prefixes",
		`INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at, prefix_length)
			SELECT randomblob(32), item_id, target_pubkey, wire_hash, seq, accepted_at, 3 FROM dedup`: "dedup row is missing from the list of prefixes",
	} {
		dir := t.TempDir()
		s := mustOpen(t, testOptions(dir))
		deliver(t, s, readAndAcked(1, 1))
		checkedClose(t, s)
		execFile(t, dir, statement)
		if err := openFile(t, checkpointedFile(t, dir)).Check(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v; want %q", statement, err, want)
		}
	}
}

func TestRedactedCopyKeepsThePrefixesOfItsRows(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	items := readAndAcked(1, 2)
	deliver(t, s, items[:5])
	mustUpdate(t, s, func(x *tables.Tx) error { _, err := x.Insert(items[5]); return err })
	path := filepath.Join(t.TempDir(), "copy.db")
	testkit.NoError(t, s.Copy(t.Context(), path, CopyOptions{Redact: true}))
	f := openFile(t, path)
	testkit.NoError(t, f.Check(t.Context()))
	if rows := testkit.Must(f.Rows()); rows["dedup"] != 5 || rows["dedup_prefixes"] != 5 {
		t.Errorf("got %d dedup rows and %d prefixes; want those of the 5 acked items", rows["dedup"], rows["dedup_prefixes"])
	}
}

// RestoreSpace allows nothing for this migration.
func TestMigrationToSchema9DoesNotRewriteDedupRows(t *testing.T) {
	t.Parallel()
	dir := restoreDump(t, "testdata/schema_008.sql")
	execFile(t, dir, `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
		INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at) SELECT zeroblob(32), i, zeroblob(32), zeroblob(32), i, i FROM n`)
	c := testkit.Must(openWriter(filepath.Join(dir, FileName), 1000))
	defer c.Close()
	testkit.NoError(t, dbfile.Migrate(c, dbfile.MigrateOptions{}))
	var pages int64
	testkit.Must(c.One(func(r tables.Row) { pages = r.Int(1) }, "PRAGMA wal_checkpoint"))
	if pages < 1 || pages > 10 {
		t.Errorf("got %d pages written; want 1 to 10", pages)
	}
	testkit.NoError(t, dbfile.Check(c, 0))
}

func TestCommonPrefixIsNotCountedAgain(t *testing.T) {
	t.Parallel()
	counts := 0
	o := testOptions(t.TempDir())
	o.fault = func(query string, done bool) error {
		if done && strings.Contains(query, "FROM dedup WHERE item_id >=") {
			counts++
		}
		return nil
	}
	s := mustOpen(t, o)
	numbered := func(n int) []store.Item {
		return []store.Item{storetest.Mail(key("to"), key("from"), fmt.Sprintf("01%024d", n), 10)}
	}
	for n := range tables.MaxSamePrefix + 2 {
		deliver(t, s, numbered(n))
	}
	before := counts
	deliver(t, s, numbered(1000))
	testkit.Equal(t, "earlier statements that counted rows", before > 0, true)
	testkit.Equal(t, "later ones", counts-before, 0)
	testkit.Equal(t, "listed rows", queryInt(t, s, "SELECT count(*) FROM dedup WHERE prefix_length <> 0"), 0)
}
