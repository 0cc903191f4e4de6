package tables

import (
	"bytes"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/bounded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hostTables lists the tables that hostCache reads. Mail does not change them.
var hostTables = []string{"meta", "enrolments", "deny", "policies", "sender_lists", "rotations", "lineages", "former_keys"}

// ChangesHosts reports whether a statement may change one of hostTables. It decides by
// the text, so that no write can forget to invalidate the cache. The schema has no
// triggers or foreign keys.
func ChangesHosts(query string) bool {
	return mayWrite(query) && mentionsAny(query, hostTables)
}

// mailTables are the tables that queries of hostTables join, and that mail changes.
var mailTables = []string{"items", "dedup", "shares", "seqs"}

// ReadsHosts reports whether the result of a query is likely to be kept in the cache of hosts.
func ReadsHosts(query string) bool {
	return mentionsAny(query, hostTables) && !mentionsAny(query, mailTables)
}

// ForgetHosts removes from the cache of hosts what another process may have changed.
func (c *Conn) ForgetHosts(scope Scope) {
	switch scope {
	case HeartbeatRow:
		clear(c.hosts.info)
	case SomeHosts, AllHosts:
		c.hosts.clear()
	}
}

// hostCache keeps a writing connection's lookups in hostTables between transactions.
type hostCache struct {
	info       memo[struct{}, store.Info]
	enrolments memo[wire.PublicKey, store.Enrolment]
	formerKeys memo[wire.PublicKey, []wire.PublicKey]
	lineages   memo[wire.PublicKey, lineage]
	policies   memo[[2]string, store.Policy]
	listings   memo[shareKey, senderListing]
	undenied   memo[[2]string, int64] // no denial matches from this Unix millisecond on

	// commonPrefixes are prefixes of IDs whose dedup rows are all indexed; see admitPrefix. They are
	// here because a rollback must clear them too.
	commonPrefixes memo[string, struct{}]

	version *HostVersion // of the store, if this is its writer
}

type senderListing struct{ listed, named bool }

// clear empties the cache. A rollback requires no more: it changes no committed row.
func (h *hostCache) clear() { *h = hostCache{version: h.version} }

func (h *hostCache) invalidate() {
	h.clear()
	if h.version != nil {
		h.version.begin(&h.version.hosts, &h.version.shared)
	}
}

// memo holds the results of a lookup, including store.ErrNotFound.
type memo[K comparable, V any] map[K]memoEntry[V]

type memoEntry[V any] struct {
	value V
	err   error
}

// memoSize limits a memo's size. A full memo drops an arbitrary entry.
const memoSize = 16384

func (m *memo[K, V]) getOrRead(key K, read func() (V, error)) (V, error) {
	if e, ok := (*m)[key]; ok {
		return e.value, e.err
	}
	value, err := read()
	if err == nil || errors.Is(err, store.ErrNotFound) {
		m.put(key, memoEntry[V]{value, err})
	}
	return value, err
}

func (m *memo[K, V]) put(key K, e memoEntry[V]) {
	if *m == nil {
		*m = memo[K, V]{}
	}
	bounded.Put(*m, memoSize, key, e)
}

func (t *Tx) Info() (store.Info, error) {
	return t.Conn.hosts.info.getOrRead(struct{}{}, t.Reader.Info)
}

func (t *Tx) Enrolment(key wire.PublicKey) (store.Enrolment, error) {
	return t.Conn.hosts.enrolments.getOrRead(key, func() (store.Enrolment, error) { return t.Reader.Enrolment(key) })
}

// RecentKeys is Reader.RecentKeys with a cache.
func (t *Tx) RecentKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	return t.Conn.hosts.formerKeys.getOrRead(key, func() ([]wire.PublicKey, error) { return t.Reader.RecentKeys(key) })
}

// cachedLineage is Reader.lineageOf with a cache.
func (t *Tx) cachedLineage(key wire.PublicKey) (lineage, error) {
	return t.Conn.hosts.lineages.getOrRead(key, func() (lineage, error) { return t.lineageOf(key) })
}

func (t *Tx) CurrentKey(key wire.PublicKey) (wire.PublicKey, error) {
	l, err := t.cachedLineage(key)
	return l.current, err
}

func (t *Tx) Policy(kind, subject string) (store.Policy, error) {
	p, err := t.Conn.hosts.policies.getOrRead([2]string{kind, subject}, func() (store.Policy, error) { return t.Reader.Policy(kind, subject) })
	p.Value = bytes.Clone(p.Value) // the caller may change it
	return p, err
}

func (t *Tx) Accepts(target, sender wire.PublicKey) (listed, named bool, err error) {
	l, err := t.Conn.hosts.listings.getOrRead(shareKey{target, sender}, func() (l senderListing, err error) {
		l.listed, l.named, err = t.Reader.Accepts(target, sender)
		return l, err
	})
	return l.listed, l.named, err
}

// Denied caches only the absence of a denial, which holds for all later times. It
// compares wall-clock times, as the query does: time.Time.Before may use the monotonic clock.
func (t *Tx) Denied(hostFP, clientID string, at time.Time) (store.Denial, error) {
	key := [2]string{hostFP, clientID}
	if since, ok := t.Conn.hosts.undenied[key]; ok && at.UnixMilli() >= since.value {
		return store.Denial{}, store.ErrNotFound
	}
	d, err := t.Reader.Denied(hostFP, clientID, at)
	if errors.Is(err, store.ErrNotFound) && !at.IsZero() { // the zero time is bound as NULL and matches nothing
		t.Conn.hosts.undenied.put(key, memoEntry[int64]{value: at.UnixMilli()})
	}
	return d, err
}
