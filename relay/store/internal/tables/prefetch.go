package tables

import (
	"encoding/binary"
	"errors"

	"github.com/agentmbx/agentmbx/relay/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// prefetchRounds bounds the round trips of a Prefetch. Each round can read what depends on
// the previous one, such as the usage of an enrolment's account.
const prefetchRounds = 5

// errNotFetched is the error of a read whose result a Prefetch does not have yet.
var errNotFetched = errors.New("not fetched yet")

// batch collects the queries of a Prefetch and holds their results.
type batch struct {
	results map[string][]Row // by key; has no entry until the rows have arrived
	queued  map[string]bool
	keys    []string
	pending []Statement
}

// resultOrQueue returns the rows of s, or queues s and returns errNotFetched.
func (b *batch) resultOrQueue(s Statement) ([]Row, error) {
	key := s.cacheKey()
	if rows, ok := b.results[key]; ok {
		return rows, nil
	}
	if !b.queued[key] {
		b.queued[key] = true
		b.keys, b.pending = append(b.keys, key), append(b.pending, s)
	}
	return nil, errNotFetched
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

// Prefetch fills the writer's caches with what reads looks up. It calls reads repeatedly. A lookup
// that misses the caches fails, and is sent with all others between two calls. reads must
// not write. On SQLite, Prefetch does nothing.
func (c *Conn) Prefetch(reads func()) error {
	if c.remote == nil {
		return nil
	}
	return c.fetchInRounds(map[string][]Row{}, reads)
}

// Preload is Prefetch for a read-only snapshot, which has no caches. The results serve the
// same queries until DropPreloaded.
func (c *Conn) Preload(reads func()) error {
	c.preloaded = map[string][]Row{}
	return c.fetchInRounds(c.preloaded, reads)
}

// DropPreloaded discards the results of Preload.
func (c *Conn) DropPreloaded() { c.preloaded = nil }

func (c *Conn) fetchInRounds(results map[string][]Row, reads func()) error {
	b := &batch{results: results, queued: map[string]bool{}}
	defer func(outer *batch) { c.batch = outer }(c.batch)
	c.batch = b
	for round := 0; ; round++ {
		reads()
		if len(b.pending) == 0 || round == prefetchRounds || c.Failed != nil {
			return c.Failed
		}
		rows, err := c.remote.Query(b.pending...)
		if err != nil {
			return c.recordFailure(err)
		}
		for i, key := range b.keys {
			results[key] = rows[i]
		}
		b.keys, b.pending = nil, nil
	}
}

// PrefetchTotals reads the totals that pushes, acks and their evidence change.
func (t *Tx) PrefetchTotals() {
	for _, name := range []string{TotalItems, TotalBytes, TotalEvidenceIDs, evidenceTotalName(store.EvidencePending)} {
		_, _ = t.counters.loadTotal(name) // a failed statement is in Conn.Failed
	}
}

// prefetched caches rows of the large tables for one transaction of a remote writer.
type prefetched struct {
	dedup    map[store.DedupKey]store.Dedup // the zero value means that there is no row
	acked    map[wire.PublicKey]int64
	ackPlans map[wire.PublicKey]ackPlan
	evidence map[int64]locatedEvidence

	unsent     int  // bytes of inserted items since sendIfLarge last sent them
	maintained bool // the caller of the current statement updates the maps itself
}

func newPrefetched() *prefetched {
	return &prefetched{
		dedup: map[store.DedupKey]store.Dedup{}, acked: map[wire.PublicKey]int64{},
		ackPlans: map[wire.PublicKey]ackPlan{}, evidence: map[int64]locatedEvidence{},
	}
}

var writtenTable = lazyregexp.New(`^(?:INSERT INTO|UPDATE|DELETE FROM) (\w+)`)

// invalidate forgets what a write may change. It decides by the text, so that no write can
// leave a stale row behind.
func (p *prefetched) invalidate(query string) {
	if p == nil || p.maintained {
		return
	}
	table := writtenTable().FindStringSubmatch(query)
	switch {
	case table == nil:
		*p = *newPrefetched()
	case table[1] == "dedup":
		clear(p.dedup)
	case table[1] == "acked":
		clear(p.acked)
	case table[1] == "items":
		clear(p.ackPlans)
	case table[1] == "evidence_new", table[1] == "evidence_outbox":
		clear(p.evidence)
	}
}

// sendMaintained is Send for a caller that keeps c.prefetched up to date.
func (c *Conn) sendMaintained(query string, args ...any) error {
	if p := c.prefetched; p != nil {
		defer func(was bool) { p.maintained = was }(p.maintained)
		p.maintained = true
	}
	return c.Send(query, args...)
}

// forgetDedup removes rows from the cache.
func (p *prefetched) forgetDedup(keys ...store.DedupKey) {
	for _, k := range keys {
		if p != nil {
			delete(p.dedup, k)
		}
	}
}
