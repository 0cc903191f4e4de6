package sqlite

import (
	"bytes"
	"errors"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hostTables matches the tables that hostCache reads. Mail does not change them.
var hostTables = regexp.MustCompile(`\b(meta|enrolments|deny|policies|sender_lists|rotations)\b`)

// changesHosts reports whether a statement may change one of hostTables. It decides by
// the text, so that no write can forget to invalidate the cache. The schema has no
// triggers or foreign keys.
func changesHosts(query string) bool {
	return mayWrite(query) && hostTables.MatchString(query)
}

// hostCache keeps a writing connection's lookups in hostTables between transactions.
type hostCache struct {
	info       memo[struct{}, store.Info]
	enrolments memo[wire.PublicKey, store.Enrolment]
	formerKeys memo[wire.PublicKey, []wire.PublicKey]
	policies   memo[[2]string, store.Policy]
	listings   memo[shareKey, listing]
	undenied   memo[[2]string, int64] // no denial matches from this Unix millisecond on

	version *hostVersion // of the store, if this is its writer
}

type listing struct{ listed, named bool }

// clear empties the cache. A rollback requires no more: it changes no committed row.
func (h *hostCache) clear() { *h = hostCache{version: h.version} }

func (h *hostCache) invalidate() {
	h.clear()
	if h.version != nil {
		h.version.begin()
	}
}

// hostVersion counts the changes to hostTables. It is odd while one is in progress.
// Only the writer changes it.
type hostVersion struct{ n atomic.Uint64 }

func (v *hostVersion) begin() { v.n.Or(1) }
func (v *hostVersion) end()   { v.n.Add(v.n.Load() & 1) }

var _ store.HostVersioner = (*Store)(nil)

// HostVersion implements [store.HostVersioner].
func (s *Store) HostVersion() (version uint64, stable bool) {
	version = s.hostVersion.n.Load()
	return version, version&1 == 0 && !s.closed.Load()
}

// memo holds the results of a lookup, including store.ErrNotFound.
type memo[K comparable, V any] map[K]memoEntry[V]

type memoEntry[V any] struct {
	value V
	err   error
}

// memoSize bounds a memo. A full one starts again empty.
const memoSize = 4096

func (m *memo[K, V]) get(key K, read func() (V, error)) (V, error) {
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
	if *m == nil || len(*m) >= memoSize {
		*m = memo[K, V]{}
	}
	(*m)[key] = e
}

func (t *tx) Info() (store.Info, error) {
	return t.c.hosts.info.get(struct{}{}, t.reader.Info)
}

func (t *tx) Enrolment(key wire.PublicKey) (store.Enrolment, error) {
	return t.c.hosts.enrolments.get(key, func() (store.Enrolment, error) { return t.reader.Enrolment(key) })
}

func (t *tx) recentKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	return t.c.hosts.formerKeys.get(key, func() ([]wire.PublicKey, error) { return t.reader.recentKeys(key) })
}

func (t *tx) Policy(kind, subject string) (store.Policy, error) {
	p, err := t.c.hosts.policies.get([2]string{kind, subject}, func() (store.Policy, error) { return t.reader.Policy(kind, subject) })
	p.Value = bytes.Clone(p.Value) // the caller may change it
	return p, err
}

func (t *tx) Accepts(target, sender wire.PublicKey) (listed, named bool, err error) {
	l, err := t.c.hosts.listings.get(shareKey{target, sender}, func() (l listing, err error) {
		l.listed, l.named, err = t.reader.Accepts(target, sender)
		return l, err
	})
	return l.listed, l.named, err
}

// Denied caches only the absence of a denial, which holds for all later times. It
// compares wall-clock times, as the query does: time.Time.Before may use the monotonic clock.
func (t *tx) Denied(hostFP, clientID string, at time.Time) (store.Denial, error) {
	key := [2]string{hostFP, clientID}
	if since, ok := t.c.hosts.undenied[key]; ok && at.UnixMilli() >= since.value {
		return store.Denial{}, store.ErrNotFound
	}
	d, err := t.reader.Denied(hostFP, clientID, at)
	if errors.Is(err, store.ErrNotFound) && !at.IsZero() { // the zero time is bound as NULL and matches nothing
		t.c.hosts.undenied.put(key, memoEntry[int64]{value: at.UnixMilli()})
	}
	return d, err
}
