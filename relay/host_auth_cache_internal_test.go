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
	for i := range 2*maxCachedCallers + 1 {
		name := callerName{key: strconv.Itoa(i)}
		c.put(0, name, cachedCallers{list: []Candidate{{}}})
		if c.get(0, name, time.Time{}) == nil {
			t.Fatalf("entry %d: got nothing; want the entry that was just stored", i)
		}
		if len(c.entries) > maxCachedCallers {
			t.Fatalf("got %d entries; want at most %d", len(c.entries), maxCachedCallers)
		}
	}
}
