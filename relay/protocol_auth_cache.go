package relay

import (
	"sync"
	"time"
)

// callerCache holds the hosts that request headers name, so that most requests are
// authenticated without a read. It is valid for one version of the store's hosts, so a
// revocation applies to the next request. It holds no refused host.
type callerCache struct {
	mu      sync.Mutex
	version uint64
	entries map[callerName]cachedCallers
}

// callerName is the part of a Hop that names hosts. Only one field is set.
type callerName struct{ key, host string }

type cachedCallers struct {
	list []Candidate
	at   time.Time // at an earlier time, a denial that has ended may apply
}

// maxCachedCallers bounds the cache. A full one starts again empty.
const maxCachedCallers = 4096

func (h Hop) callerName() callerName {
	if h.Key != "" {
		return callerName{key: h.Key}
	}
	return callerName{host: h.Host}
}

// hostVersion is [store.HostVersioner]. A store without it is never stable.
func (r *Relay) hostVersion() (version uint64, stable bool) {
	if r.store.Versions != nil {
		return r.store.Versions.HostVersion()
	}
	return 0, false
}

func (c *callerCache) get(version uint64, name callerName, now time.Time) []Candidate {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[name]; c.version == version && !now.Before(e.at) {
		return e.list
	}
	return nil
}

// put stores a list that was read after the store reported version.
func (c *callerCache) put(version uint64, name callerName, e cachedCallers) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil || c.version != version || len(c.entries) >= maxCachedCallers {
		c.version, c.entries = version, map[callerName]cachedCallers{}
	}
	c.entries[name] = e
}
