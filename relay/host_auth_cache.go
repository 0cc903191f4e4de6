package relay

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// callerCache caches the candidates for request headers, so that most requests are
// authenticated without reading the store. An entry is valid for one version of the store's
// hosts, so a revocation applies to the next request. Refused hosts are not cached.
type callerCache struct {
	versionedCache[callerName, cachedCallers]
}

// callerName is the part of SignedHeaders that names hosts. Only one field is set.
type callerName struct{ key, host string }

type cachedCallers struct {
	list []Candidate
	at   time.Time // when list was read; before then, an expired denial may apply
}

func (h SignedHeaders) callerName() callerName {
	if h.Key != "" {
		return callerName{key: h.Key}
	}
	return callerName{host: h.Host}
}

func (c *callerCache) list(name callerName, version uint64, now time.Time) []Candidate {
	if e, found := c.get(name, version); found && !now.Before(e.at) {
		return e.list
	}
	return nil
}

// callerVersion returns the version for the cache entry of h: that of its key if it names one,
// and otherwise that of all hosts.
func (r *Relay) callerVersion(h SignedHeaders, ofAllHosts func() (uint64, bool)) (version uint64, stable bool) {
	if h.Key == "" {
		return ofAllHosts()
	}
	key, err := wire.ParsePublicKey(h.Key)
	if err != nil {
		return 0, false
	}
	if r.Shared() {
		if _, caughtUp := ofAllHosts(); !caughtUp {
			return 0, false
		}
	}
	return r.store.VersionOfHost(key)
}

// recentHostVersion is the store's RecentHostVersion, or else its HostVersion, which costs less than a lookup.
func (r *Relay) recentHostVersion() (version uint64, stable bool) {
	if version, stable = r.store.RecentHostVersion(); stable {
		return version, true
	}
	return r.store.HostVersion()
}
