package lan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/slowlink"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestBatchOverSlowLink(t *testing.T) {
	key := wiretest.Keys(t)["work"]
	batch := slices.Repeat([][]byte{[]byte(`{"x":"` + strings.Repeat("x", 256<<10) + `"}`)}, 12)
	for _, tc := range []struct {
		name         string
		rate, buffer int
		unpair       bool
		want         string
	}{
		{"longer than the timestamp is valid", 9000, 16 << 10, false, "12 <nil>"},
		{"buffered whole", 16_000, MaxBody, false, "12 <nil>"},
		{"below the minimum rate", 4000, MaxBody, false, "0 the host returned 400: the body took too long"},
		{"unpaired meanwhile", 16_000, MaxBody, true, "0 the host returned 401: bad hop"},
	} {
		synctest.Test(t, func(t *testing.T) {
			link := slowlink.New(tc.rate, tc.buffer)
			node := &fakeNode{peers: map[string]Peer{"work": {"work", key.Public()}}}
			if tc.unpair {
				time.AfterFunc(time.Minute, func() {
					node.mu.Lock()
					defer node.mu.Unlock()
					clear(node.peers)
				})
			}
			served := make(chan error)
			go func() { served <- NewServer(Options{Node: node}).Serve(t.Context(), link) }()
			t.Cleanup(func() { <-served })
			c := NewClient(nil)
			defer c.Close()
			c.transport.DialContext = link.Dial
			results, err := c.Receipts(t.Context(), Caller{Host: "work", Key: key}, "127.0.0.1", batch)
			if got := fmt.Sprint(len(results), err); got != tc.want {
				t.Errorf("%s: got %s; want %s", tc.name, got, tc.want)
			}
		})
	}
}
