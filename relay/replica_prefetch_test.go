package relay_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Each request is measured on a relay with empty caches. It is detached, so that nothing
// else uses its store.
//
//test:slow
func TestRoundTripsDoNotGrowWithItems(t *testing.T) {
	c := newCluster(t)
	hosted := func(s *setup) { withAccounts(s); s.Observers = []relay.Observer{embedded.Producer{}} }
	running := c.start(hosted)
	hosts := make([]*wiretest.Host, 21)
	for i := range hosts {
		hosts[i] = running.Enrol(fmt.Sprint("host", i), fmt.Sprint("account", i))
	}
	roundTrips := func(request func(*relay.Control) error) int64 {
		o := running.Options
		st := pgtest.OpenCounting(t, postgres.Options{URL: c.url, Key: c.key.Public(), SeqNow: running.SeqNow})
		o.Store = st
		return st.RoundTrips(func() { testkit.Succeeds(t, "request", request(relay.Detached(o))) })
	}
	sender := running.caller(hosts[0])
	var items []wire.PushItem
	for i := range 100 {
		items = append(items, relaytest.Mail(hosts[0], hosts[1+i%20]))
	}
	const limit = 10 // up to three are for the maintenance check and the last read
	if n := roundTrips(func(r *relay.Control) error { _, err := r.Push(t.Context(), sender, items); return err }); n > limit {
		t.Errorf("a push of 100 items to 20 hosts took %d round trips; want at most %d", n, limit)
	}
	for _, h := range hosts[2:] {
		running.push(h, relaytest.Mail(h, hosts[1]))
	}
	var page relay.Page
	receiver := running.caller(hosts[1])
	pull := func(r *relay.Control) (err error) {
		page, err = relaytest.Pull(t.Context(), r, receiver, relay.PullQuery{})
		return err
	}
	if n := roundTrips(pull); n > 1 || len(page.Items) != 24 {
		t.Errorf("a pull of %d items took %d round trips; want 24 items and one round trip", len(page.Items), n)
	}
	if n := roundTrips(func(r *relay.Control) error {
		_, err := r.Ack(t.Context(), receiver, page.Epoch, float64(page.LastSeq))
		return err
	}); n > 8 {
		t.Errorf("an ack of items from 20 senders took %d round trips; want at most 8", n)
	}

	watchFormerKeys := func(n int) int64 {
		var former []wire.PublicKey
		for range n {
			former = append(former, wiretest.NewHost("unknown").Pub())
		}
		return roundTrips(func(r *relay.Control) error {
			lookup, err := r.WatchPeers(t.Context(), sender, nil, former)
			testkit.Equal(t, "the lookup has a tag", lookup.PeersTag != "", true)
			return err
		})
	}
	if few, many := watchFormerKeys(2), watchFormerKeys(100); many != few {
		t.Errorf("a lookup of 100 former keys took %d round trips; want the %d of 2 keys", many, few)
	}

	// The copies of a v1 envelope for many hosts are sent in parts, not all kept in memory.
	var to []string
	for _, h := range hosts[1:] {
		to = append(to, "agent@"+h.Name)
	}
	pushV1 := func(size int) int64 {
		_, w := hosts[0].Envelope(hosts[1], "hello", "hello")
		w = regexp.MustCompile(`"to":\[.*?\]`).ReplaceAll(w, []byte(`"to":["`+strings.Join(to, `","`)+`"]`+strings.Repeat(" ", size)))
		return roundTrips(func(r *relay.Control) error {
			res, err := r.PushV1(t.Context(), sender, [][]byte{w})
			if res.Stored != 1 {
				t.Errorf("v1 push: got %+v; want one stored", res)
			}
			return err
		})
	}
	if small, large := pushV1(0), pushV1(1e6); large != small+4 {
		t.Errorf("20 copies of 1 MB took %d round trips; want 4 more than the %d of small ones", large, small)
	}
}
