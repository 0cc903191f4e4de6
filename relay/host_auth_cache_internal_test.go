package relay

//test:file core

import (
	"strconv"
	"testing"
	"time"
)

func TestCallerCacheIsBounded(t *testing.T) {
	t.Parallel()
	var c callerCache
	for i := range 2*maxCacheEntries + 1 {
		name := callerName{key: strconv.Itoa(i)}
		c.put(name, 0, cachedCallers{list: []Candidate{{}}})
		if c.list(name, 0, time.Time{}) == nil {
			t.Fatalf("entry %d: got nothing; want the entry that was just stored", i)
		}
		if len(c.entries) > maxCacheEntries {
			t.Fatalf("got %d entries; want at most %d", len(c.entries), maxCacheEntries)
		}
	}
}
