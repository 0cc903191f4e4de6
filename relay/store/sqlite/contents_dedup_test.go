package sqlite

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const dedupKey = "item_id, sender_pubkey, target_pubkey"

var dedupQuery = partQueries[slices.IndexFunc(partQueries, func(p partQuery) bool { return p.name == PartDedup })]

// randomDedup returns a reader of a dedup table without constraints, which is ordered by key.
func randomDedup(t *testing.T, key string, seed uint64, rows int) contentsReader {
	t.Helper()
	path := filepath.Join(t.TempDir(), "dedup.db")
	c, err := dbfile.OpenURI("file::memory:?mode=memory", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if err := c.Run("CREATE TABLE dedup (" + dedupQuery.columns + ", PRIMARY KEY (" + key + ")) WITHOUT ROWID"); err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(seed, 0))
	texts := []string{"", "a", "A", "\x00", "\xff", "é", "receipt:", strings.Repeat("long", 2000)}
	numbers := []int64{0, 1, -1, 1_800_000_000_000, math.MaxInt64, math.MinInt64}
	text := func() string { return texts[random.IntN(len(texts))] }
	number := func() int64 { return numbers[random.IntN(len(numbers))] }
	host := func() wire.PublicKey {
		return wire.PublicKey{0: byte(100 * random.IntN(3)), 31: byte(1 + random.IntN(9))}
	}
	for i := range rows {
		if err := c.Run("INSERT OR IGNORE INTO dedup VALUES (?, ?, ?, ?, ?, ?)",
			host(), text()+text(), host(), sha256.Sum256(fmt.Append(nil, i)), number(), number()); err != nil {
			t.Fatal(err)
		}
	}
	return contentsReader{conn: c, path: path}
}

// The digest of dedup is in released manifests, so it must be what SQLite's sort yields.
func TestDedupDigestEqualsThatOfSortedRows(t *testing.T) {
	t.Parallel()
	type testCase struct {
		name, key, change string
		rows              int
		regular           bool
	}
	cases := []testCase{
		{"empty", dedupKey, "", 0, true},
		{"in memory", dedupKey, "", 300, true},
		{"on disk", dedupKey, "", 7000, true},
		{"IDs out of order", "item_id DESC, sender_pubkey, target_pubkey", "", 300, false},
		{"targets out of order", dedupKey + " DESC", "", 1000, false},
	}
	for _, change := range []string{"sender_pubkey = x''", "sender_pubkey = zeroblob(33)", "target_pubkey = hex(zeroblob(16))", "item_id = x'61'",
		"item_id = 7", "wire_hash = zeroblob(31)", "wire_hash = NULL", "seq = 1.5", "seq = '1'", "accepted_at = NULL"} {
		cases = append(cases, testCase{change, dedupKey, change, 100, false})
	}
	for seed, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			cr := randomDedup(t, tc.key, uint64(seed), tc.rows)
			if tc.change != "" {
				if err := cr.conn.Run("UPDATE dedup SET " + tc.change + " WHERE wire_hash = (SELECT max(wire_hash) FROM dedup)"); err != nil {
					t.Fatal(err)
				}
			}
			for _, cr.except = range []map[wire.PublicKey]bool{nil, {{31: 1}: true}} {
				fast, plain := cr, cr
				got, want := partHasher{h: sha256.New()}, partHasher{h: sha256.New()}
				if err := errors.Join(fast.hashPart(dedupQuery, &got), plain.hashRows(dedupQuery, &want)); err != nil {
					t.Fatal(err)
				}
				if got.toPart() != want.toPart() || !reflect.DeepEqual(fast.contents, plain.contents) {
					t.Errorf("got %x, %+v; want %x, %+v", got.toPart(), fast.contents, want.toPart(), plain.contents)
				}
			}
			if hashed, err := cr.hashDedup(dedupQuery, &partHasher{h: sha256.New()}); hashed != tc.regular || err != nil {
				t.Errorf("hashDedup: got %v, %v; want %v", hashed, err, tc.regular)
			}
		})
	}
}

// Progress is called from inside SQLite, whose connection must stay usable.
func TestDedupScanCanBeInterrupted(t *testing.T) {
	t.Parallel()
	cr := randomDedup(t, dedupKey, 1, 3*progressRows)
	hash := func() error { return cr.hashPart(dedupQuery, &partHasher{h: sha256.New()}) }
	func() {
		defer func() {
			if got := recover(); got != "stop" {
				t.Errorf("got the panic %v; want that of Progress", got)
			}
		}()
		cr.Progress = func(int64) { panic("stop") }
		t.Errorf("got %v; want a panic", hash())
	}()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cr.Progress = func(int64) { cancel() }
	if err := cr.conn.During(ctx, hash); !errors.Is(err, context.Canceled) || cr.rows != 0 {
		t.Errorf("got %v after %d rows; want context.Canceled before the first", err, cr.rows)
	}
	cr.conn.Failed = nil
	if err := hash(); err != nil || cr.rows == 0 {
		t.Errorf("afterwards: got %d rows, %v; want all", cr.rows, err)
	}
}
