package tables

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// prefetchRounds bounds the round trips of a Prefetch. Each round can read what depends on
// the previous one, such as the usage of an enrolment's account.
const prefetchRounds = 5

// errNotFetched is the error of a read whose result a Prefetch does not have yet.
var errNotFetched = errors.New("not fetched yet")

// batch collects the queries of one round of a Prefetch.
type batch struct {
	queued  map[string]bool // by cacheKey
	pending []Statement
}

// queue adds s to the next round trip, and returns errNotFetched.
func (b *batch) queue(s Statement) error {
	if key := s.cacheKey(); !b.queued[key] {
		b.queued[key] = true
		b.pending = append(b.pending, s)
	}
	return errNotFetched
}

// results holds the rows that one transaction has prefetched, by query and then by cacheKey.
type results map[string]map[string][]Row

func (r results) get(s Statement) (rows []Row, ok bool) {
	if ofQuery := r[s.Query]; ofQuery != nil {
		rows, ok = ofQuery[s.cacheKey()]
	}
	return rows, ok
}

func (r results) put(s Statement, rows []Row) {
	if r[s.Query] == nil {
		r[s.Query] = map[string][]Row{}
	}
	r[s.Query][s.cacheKey()] = rows
}

// invalidate forgets every query that may read one of tables, or all if there are none.
func (r results) invalidate(tables []string) {
	for query := range r {
		mayRead := func(table string) bool { return strings.Contains(query, table) }
		if len(tables) == 0 || slices.ContainsFunc(tables, mayRead) {
			delete(r, query)
		}
	}
}

var writtenTable = lazyregexp.New(`(?:INSERT INTO|UPDATE|DELETE FROM) ([a-z_]+)`)

// tablesWrittenBy returns the tables and views that a write changes, or none if it is of another
// kind. It decides by the text, so that no write can leave a stale row behind.
func tablesWrittenBy(query string) (tables []string) {
	for _, match := range writtenTable().FindAllStringSubmatch(query, -1) {
		tables = append(tables, match[1])
		if match[1] == "items" || match[1] == "quarantine" {
			tables = append(tables, "charged")
		}
	}
	return tables
}

// cacheKey is equal for equal statements only.
func (s Statement) cacheKey() string {
	key := append(make([]byte, 0, 256), s.Query...)
	for _, arg := range s.Args {
		switch v := arg.(type) {
		case int64:
			key = binary.AppendVarint(append(key, 1), v)
		case string:
			key = append(binary.AppendVarint(append(key, 2), int64(len(v))), v...)
		case []byte:
			key = append(binary.AppendVarint(append(key, 3), int64(len(v))), v...)
		case nil:
			key = append(key, 0)
		default:
			panic("tables: unsupported argument of a prefetched query")
		}
	}
	return string(key)
}

// Prefetch makes the lookups of reads in a few round trips. It calls reads repeatedly. A lookup
// whose result is not known fails, and is sent with all others between two calls. reads must
// not write. On SQLite, Prefetch does nothing.
//
// The results serve the same queries until their tables are written, or until DropResults.
func (c *Conn) Prefetch(reads func()) error {
	if c.remote == nil {
		return nil
	}
	for round := 0; ; round++ {
		missing := c.Missing(reads)
		if len(missing) == 0 || round == prefetchRounds || c.Failed != nil {
			return c.Failed
		}
		if err := c.Fetch(missing); err != nil {
			return err
		}
	}
}

// Missing is the first half of a round of Prefetch. It calls reads once, and returns the lookups that failed.
func (c *Conn) Missing(reads func()) []Statement {
	defer func(outer *batch) { c.batch = outer }(c.batch)
	c.batch = &batch{queued: map[string]bool{}}
	reads()
	return c.batch.pending
}

// Fetch is the second half. It makes a round trip even for an empty list.
func (c *Conn) Fetch(list []Statement) error {
	rows, err := c.remote.Query(list...)
	if err != nil {
		return c.recordFailure(err)
	}
	if c.results == nil {
		c.results = results{}
	}
	for i, s := range list {
		c.results.put(s, rows[i])
	}
	return nil
}

// DropResults discards the results of Prefetch. It must be called between two transactions.
func (c *Conn) DropResults() { c.results = nil }

// Prefetch is [Conn.Prefetch] for code that may itself run in a Prefetch, whose round trips it
// then shares. A failed statement is in Conn.Failed, so the next lookup returns its error.
func (r Reader) Prefetch(reads func()) {
	switch c := r.Conn; {
	case c.batch != nil:
		reads()
	case !c.Replaying(): // a replay has fetched its queries already
		_ = c.Prefetch(reads)
	}
}

// PrefetchTotals reads the totals that pushes, acks and their evidence change.
func (t *Tx) PrefetchTotals() {
	for _, name := range []string{TotalItems, TotalBytes, TotalEvidenceIDs, evidenceTotalName(store.EvidencePending)} {
		_, _ = t.counters.loadTotal(name) // a failed statement is in Conn.Failed
	}
}

// prefetched caches rows of the large tables for one transaction of a remote writer. Unlike
// results, it outlasts the frequent writes, which keep it up to date.
type prefetched struct {
	dedup    map[store.DedupKey]store.Dedup // the zero value means that there is no row
	sameID   map[string][]sameIDRow         // by item ID
	wasAcked map[store.DedupKey]bool
	acked    map[wire.PublicKey]int64
	ackPlans map[wire.PublicKey]ackPlan
	items    map[itemKey]store.Item // those that Expired has listed
	evidence map[int64]locatedEvidence

	unsent     int  // bytes of inserted items since sendIfLarge last sent them
	maintained bool // the caller of the current statement updates the maps itself
}

func newPrefetched() *prefetched {
	return &prefetched{
		dedup: map[store.DedupKey]store.Dedup{}, sameID: map[string][]sameIDRow{}, wasAcked: map[store.DedupKey]bool{},
		acked: map[wire.PublicKey]int64{}, ackPlans: map[wire.PublicKey]ackPlan{}, evidence: map[int64]locatedEvidence{},
		items: map[itemKey]store.Item{},
	}
}

// invalidate forgets what a write to tables may change, or everything if there are none.
func (p *prefetched) invalidate(tables []string) {
	if p == nil || p.maintained {
		return
	}
	if len(tables) == 0 {
		*p = *newPrefetched()
	}
	for _, table := range tables {
		switch table {
		case "dedup":
			clear(p.dedup)
			clear(p.sameID)
			clear(p.wasAcked)
		case "former_keys":
			clear(p.sameID)
		case "acked":
			clear(p.acked)
			clear(p.wasAcked)
		case "items":
			clear(p.ackPlans)
			clear(p.items)
			clear(p.wasAcked)
		case "quarantine":
			clear(p.items)
			clear(p.wasAcked)
		case "evidence_new", "evidence_outbox":
			clear(p.evidence)
		}
	}
}

// sendMaintained is Send for a caller that keeps c.prefetched up to date.
func (c *Conn) sendMaintained(query string, args ...any) error {
	return c.maintained(func() error { return c.Send(query, args...) })
}

// maintained calls write, whose statements do not invalidate c.prefetched.
func (c *Conn) maintained(write func() error) error {
	if p := c.prefetched; p != nil {
		defer func(was bool) { p.maintained = was }(p.maintained)
		p.maintained = true
	}
	return write()
}

// addDedup records the row of a new item. Its keys are current, so they have no lineage as former keys.
func (p *prefetched) addDedup(d dedupEntry) {
	p.dedup[d.DedupKey], p.wasAcked[d.DedupKey] = d.Dedup, false
	if rows, ok := p.sameID[d.ItemID]; ok {
		p.sameID[d.ItemID] = append(rows, sameIDRow{dedupEntry: d})
	}
}

// removeDedup records that a row was deleted.
func (p *prefetched) removeDedup(k store.DedupKey) {
	if p == nil {
		return
	}
	p.dedup[k], p.wasAcked[k] = store.Dedup{}, false
	if rows, ok := p.sameID[k.ItemID]; ok && len(rows) < maxListedCopies { // a longer list must stay incomplete
		p.sameID[k.ItemID] = slices.DeleteFunc(rows, func(row sameIDRow) bool { return row.DedupKey == k })
	}
}

// forgetDedup removes rows from the cache.
func (p *prefetched) forgetDedup(keys ...store.DedupKey) {
	for _, k := range keys {
		if p != nil {
			delete(p.dedup, k)
			delete(p.sameID, k.ItemID)
			delete(p.wasAcked, k)
		}
	}
}

type itemKey struct {
	target wire.PublicKey
	seq    int64
	held   bool
}

func keyOfItem(it store.Item) itemKey { return itemKey{it.Target, it.Seq, it.Held} }

// takeItem returns an item if it is cached, and then records that it is deleted.
func (p *prefetched) takeItem(k itemKey) (it store.Item, ok bool) {
	if p == nil {
		return it, false
	}
	if it, ok = p.items[k]; ok {
		delete(p.items, k)
		delete(p.ackPlans, k.target)
		clear(p.wasAcked)
	}
	return it, ok
}
