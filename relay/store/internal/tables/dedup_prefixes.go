package tables

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"slices"
	"strings"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/rowscan"
)

// On SQLite, a dedup row is found by its time in one of two ways. A pushed row is listed in
// dedup_prefixes under the start of its ID, which takes a sixth of the space of an index
// entry. Any other row has a prefix_length of 0, which puts it in the index dedup_accepted.

// MaxSamePrefix is the most dedup rows that a listed prefix may match, and so the most that
// are read to find one. Hosts choose their IDs, so the rows of a more common prefix are indexed.
const MaxSamePrefix = 64

// afterPrefix sorts after every character that may follow a prefix. It is char(127) in SQL.
const afterPrefix = "\x7f"

// idPrefix returns the start of an ID up to the end of its ULID's timestamp, or "" if the
// row must be indexed. An ID that is not a ULID is cut at the same place.
func idPrefix[T string | []byte](id T) T {
	const kind, timestamp = len("receipt:"), 10 // or "expired:"
	n := timestamp
	if len(id) >= kind && id[kind-1] == ':' {
		n += kind
	}
	if len(id) <= n {
		return id[:0]
	}
	for i := range n + 1 {
		if id[i] < ' ' || id[i] > '~' { // SQL counts characters, not bytes, and stops at a NUL
			return id[:0]
		}
	}
	return id[:n]
}

// abbreviate returns a prefix as dedup_prefixes stores it.
func abbreviate(prefix string) string { return strings.ReplaceAll(prefix, "receipt:", "\x01") }

// hasPrefixes reports whether the database has the table dedup_prefixes.
func (c *Conn) hasPrefixes() bool { return c.remote == nil && Reader{Conn: c}.hasSchema(9) }

// prefixEntry is a row of dedup_prefixes.
type prefixEntry struct {
	at          int64
	abbreviated string
}

// insertPrefixes takes a time, an abbreviated prefix and the range of its IDs for each item. It
// skips a prefix that has more dedup rows than the last argument.
var insertPrefixes = sync.OnceValue(func() map[int]string {
	return forPowersOfTwo(`INSERT OR IGNORE INTO dedup_prefixes SELECT column1, column2 FROM (VALUES (?, ?, ?, ?))
		WHERE column2 <> '' AND NOT EXISTS (SELECT 1 FROM dedup WHERE item_id >= column3 AND item_id < column4 LIMIT 1 OFFSET ?)`)
})

// listPrefixes lists items whose dedup rows are about to be inserted, and returns the
// prefix_length of each. One statement does that unless a prefix is common, or is already listed.
func (c *Conn) listPrefixes(items []store.Item) ([]byte, error) {
	lengths, args := make([]byte, len(items)), make([]any, 0, 4*len(items)+1)
	entries, newRows, most := make(map[prefixEntry]bool, len(items)), make(map[string]int, len(items)), 0
	for i := range items {
		prefix := c.listablePrefix(items[i].ID)
		e := prefixEntry{items[i].AcceptedAt.UnixMilli(), abbreviate(prefix)}
		lengths[i], args = byte(len(prefix)), append(args, e.at, e.abbreviated, prefix, prefix+afterPrefix)
		if prefix != "" {
			entries[e] = true
			newRows[prefix]++
			most = max(most, newRows[prefix])
		}
	}
	if most == 0 {
		return lengths, nil
	}
	if most <= MaxSamePrefix {
		n, err := c.Exec(insertPrefixes()[len(items)], append(args, MaxSamePrefix-most)...)
		if err != nil || n == int64(len(entries)) {
			return lengths, err
		}
	}
	return c.listEachPrefix(items, newRows)
}

// listablePrefix is idPrefix, but returns "" for a prefix that is known to be too common. A client that
// numbers its IDs would otherwise make each commit count the same rows again.
func (c *Conn) listablePrefix(id string) string {
	prefix := idPrefix(id)
	if _, common := c.hosts.commonPrefixes[prefix]; common {
		return ""
	}
	return prefix
}

// listEachPrefix is listPrefixes with statements for each prefix. newRows counts the items of each.
func (c *Conn) listEachPrefix(items []store.Item, newRows map[string]int) (lengths []byte, err error) {
	lengths = make([]byte, len(items))
	admitted := map[string]bool{"": false}
	for i := range items {
		prefix := c.listablePrefix(items[i].ID)
		if _, known := admitted[prefix]; !known {
			if admitted[prefix], err = c.admitPrefix(prefix, newRows[prefix]); err != nil {
				return nil, err
			}
		}
		if !admitted[prefix] {
			continue
		}
		if err := c.Run("INSERT OR IGNORE INTO dedup_prefixes VALUES (?, ?)", items[i].AcceptedAt.UnixMilli(), abbreviate(prefix)); err != nil {
			return nil, err
		}
		lengths[i] = byte(len(prefix))
	}
	return lengths, nil
}

// admitPrefix reports whether a prefix will have at most MaxSamePrefix rows after newRows are
// added. If they take it over that limit, admitPrefix moves its existing rows to the index.
func (c *Conn) admitPrefix(prefix string, newRows int) (bool, error) {
	const withPrefix = " WHERE item_id >= ?1 AND item_id < ?2"
	end := prefix + afterPrefix
	stored, err := c.Int("SELECT count(*) FROM (SELECT 1 FROM dedup"+withPrefix+" LIMIT ?3)", prefix, end, MaxSamePrefix+1)
	switch {
	case err != nil:
		return false, err
	case stored+int64(newRows) <= MaxSamePrefix:
		return true, nil
	case stored <= MaxSamePrefix:
		return false, c.Run("UPDATE dedup SET prefix_length = 0"+withPrefix+" AND prefix_length <> 0", prefix, end)
	}
	c.hosts.commonPrefixes.put(strings.Clone(prefix), memoEntry[struct{}]{})
	return false, nil
}

// listedAs is true if the row p of dedup_prefixes lists the dedup row d. The plus signs keep
// SQLite from building a temporary index of the whole table for those columns.
const listedAs = "d.item_id >= " + fullPrefix + " AND d.item_id < " + fullPrefix + " || char(127) AND +d.accepted_at = p.accepted_at" +
	" AND +d.prefix_length = length(" + fullPrefix + ")"

// fullPrefix equals p.prefix, but saves computing that for a message. A prefix has 10 or 18
// characters, and each abbreviation removes 7, so one of 10 has none.
const fullPrefix = "iif(length(p.abbreviated) = 10, p.abbreviated, p.prefix)"

// Conditions on the row p of dedup_prefixes, which save the lookup of its dedup rows.
const (
	allPrefixes             = "TRUE"
	prefixesWithoutReceipts = "p.abbreviated >= ' '" // see abbreviate
)

// selectByTime returns a query for the dedup rows d that were accepted from ?1 to ?2, inclusive,
// and satisfy a condition. It adds the column "accepted", by which the result can be ordered
// without sorting it.
func (c *Conn) selectByTime(columns, condition, prefixes string) string {
	inRange := "accepted_at BETWEEN ?1 AND ?2 AND " + condition
	indexed := "SELECT " + columns + ", d.accepted_at AS accepted FROM dedup d WHERE d." + inRange
	if !c.hasPrefixes() {
		return indexed
	}
	return indexed + " AND d.prefix_length = 0 UNION ALL SELECT " + columns + ", p.accepted_at" +
		" FROM dedup_prefixes p CROSS JOIN dedup d WHERE p." + inRange + " AND " + prefixes + " AND " + listedAs
}

// prefixesAgree returns true only if prefixComparisons would find nothing. It reads each table
// once and compares sums of hashes, which is much faster than their lookup of every row.
func prefixesAgree(c *Conn) (bool, error) {
	seed, regular := maphash.MakeSeed(), true
	needed, listed := prefixSum{seed: seed}, prefixSum{seed: seed}
	var current, abbreviated []byte
	var times []int64 // of the current prefix, whose rows are adjacent
	err := c.ScanTable(func(r rowscan.Row) error {
		length, isInt := r.Int(2)
		if isInt && length == 0 {
			return nil
		}
		id, _ := r.Text(0)
		at, _ := r.Int(1)
		prefix := idPrefix(id)
		if !bytes.Equal(prefix, current) {
			current, times = append(current[:0], prefix...), times[:0]
			abbreviated = append(abbreviated[:0], abbreviate(string(prefix))...)
		}
		regular = regular && isInt && int64(len(prefix)) == length && len(times) <= MaxSamePrefix
		if regular && !slices.Contains(times, at) {
			times = append(times, at)
			needed.addEntry(at, abbreviated)
		}
		return nil
	}, "dedup", "item_id, accepted_at, prefix_length")
	if err != nil {
		return false, err
	}
	err = c.ScanTable(func(r rowscan.Row) error {
		at, _ := r.Int(0)
		abbreviated, _ := r.Text(1)
		listed.addEntry(at, abbreviated)
		return nil
	}, "dedup_prefixes", "accepted_at, abbreviated")
	return regular && needed.sum == listed.sum, err
}

// prefixSum hashes rows of dedup_prefixes, regardless of their order.
type prefixSum struct {
	seed maphash.Seed
	sum  uint64
	buf  []byte
}

func (s *prefixSum) addEntry(at int64, abbreviated []byte) {
	s.buf = append(binary.BigEndian.AppendUint64(s.buf[:0], uint64(at)), abbreviated...)
	s.sum += maphash.Bytes(s.seed, s.buf)
}

// prefixComparisons find the rows of either table that would never be pruned.
var prefixComparisons = []comparison{
	{"dedup row is missing from the list of prefixes", `SELECT item_id, accepted_at FROM dedup d WHERE prefix_length <> 0 AND NOT EXISTS (
		SELECT 1 FROM dedup_prefixes p WHERE p.accepted_at = d.accepted_at
			AND p.abbreviated = replace(substr(d.item_id, 1, d.prefix_length), 'receipt:', char(1)) AND ` + listedAs + `)`, 9},
	{"listed prefix has no dedup row", `SELECT prefix, accepted_at FROM dedup_prefixes p WHERE NOT EXISTS (SELECT 1 FROM dedup d WHERE ` + listedAs + `)`, 9},
}
