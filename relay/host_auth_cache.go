package relay

import (
	"sync"
	"time"
)

// callerCache caches the candidates for request headers, so that most requests are
// authenticated without reading the store. It is valid for one version of the store's
// hosts, so a revocation applies to the next request. Refused hosts are not cached.
type callerCache struct {
	mu      sync.Mutex
	version uint64
	entries map[callerName]cachedCallers
}

// callerName is the part of SignedHeaders that names hosts. Only one field is set.
type callerName struct{ key, host string }

type cachedCallers struct {
	list []Candidate
	at   time.Time // when list was read; before then, an expired denial may apply
}

// maxCachedCallers bounds the cache, which is cleared when it is full. An entry takes about 500 bytes.
const maxCachedCallers = 16384

func (h SignedHeaders) callerName() callerName {
	if h.Key != "" {
		return callerName{key: h.Key}
	}
	return callerName{host: h.Host}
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
