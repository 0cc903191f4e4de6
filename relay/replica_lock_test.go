package relay_test

//test:file core

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// connect returns a connection for the test's own statements.
func (c cluster) connect() *pgx.Conn {
	conn := testkit.Must(pgx.Connect(c.t.Context(), c.url+"&search_path=agentmbx_relay"))
	c.t.Cleanup(func() { _ = conn.Close(c.t.Context()) }) // the context has ended, but it closes anyway
	return conn
}

// commitWhileWaiting makes r commit a change after request has found its reads, and while it waits for the lock.
func (c cluster) commitWhileWaiting(r *rig, change, request func()) {
	written, commit, changed, requested := make(chan struct{}), make(chan struct{}), make(chan struct{}), make(chan struct{})
	r.shared.beforeCommit.Store(new(func() { close(written); <-commit }))
	go func() { defer close(changed); change() }()
	<-written
	go func() { defer close(requested); request() }()
	defer func() { close(commit); <-changed; <-requested }()
	conn := c.connect()
	testkit.WaitUntil(c.t, "the request waits for the lock", func() (waits bool) {
		testkit.NoError(c.t, conn.QueryRow(c.t.Context(),
			"SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'").Scan(&waits))
		return waits
	})
}

func TestChangeJustBeforeTheLockApplies(t *testing.T) {
	c := newCluster(t)
	a, b, ctx := c.start(withAccounts), c.start(withAccounts), t.Context()
	setQuota := func(s relay.QuotaSubject, items int64) {
		_, _, err := a.Relay.SetQuota(ctx, s, relay.Quota{Items: items}, 0, operator)
		testkit.NoError(t, err)
	}
	type parties struct {
		from, to *wiretest.Host
		item     wire.PushItem
	}
	limitQueue := func(p parties) { setQuota(relay.QuotaSubject{Host: p.to.Pub()}, 2) }
	for i, tt := range []struct {
		name          string
		setUp, change func(parties)
		want          string
	}{
		{"revoked sender", nil, func(p parties) { a.revoke(p.from) }, "unauthorized"},
		{"blocked sender", nil, func(p parties) { testkit.Must(a.Relay.Block(ctx, p.from.Pub(), time.Time{}, operator)) }, "unauthorized"},
		{"revoked target", nil, func(p parties) { a.revoke(p.to) }, "rejected:target not enrolled"},
		{"rotated target", nil, func(p parties) { a.rotated(p.to) }, "rejected:target not enrolled"},
		{"sender list", nil, func(p parties) { a.listSenders(p.to) }, "rejected:sender not accepted by target"},
		{"quota of the queue", nil, func(p parties) { setQuota(relay.QuotaSubject{Host: p.to.Pub()}, 1) }, "rejected:quota"},
		{"quota of the account", nil, func(p parties) { setQuota(relay.QuotaSubject{Account: p.to.Name}, 1) }, "rejected:quota"},
		{"filled queue", limitQueue, func(p parties) { a.push(p.from, relaytest.Mail(p.from, p.to)) }, "rejected:quota"},
		{"same item", nil, func(p parties) { a.push(p.from, p.item) }, relay.StatusDuplicate},
		{"heartbeat", nil, func(parties) { testkit.NoError(t, a.Relay.WriteHeartbeat(ctx)) }, relay.StatusAccepted},
	} {
		for cache, earlier := range map[string]*rig{"cold": a, "warm": b} {
			name := fmt.Sprint(cache, i)
			p := parties{from: a.Enrol("from-"+name, name), to: a.Enrol(name, name)}
			p.item = relaytest.Mail(p.from, p.to)
			if tt.setUp != nil {
				tt.setUp(p)
			}
			earlier.pushed(p.from, relaytest.Mail(p.from, p.to), relay.StatusAccepted)
			caller, got := b.caller(p.from), ""
			c.commitWhileWaiting(a, func() { tt.change(p) }, func() {
				results, err := b.Relay.Push(ctx, caller, []wire.PushItem{p.item})
				if e, ok := errors.AsType[*relay.Error](err); ok && e.Kind == relay.Unauthorized {
					got = "unauthorized"
				} else if got = fmt.Sprint(err); err == nil {
					got = results[0].Status
				}
			})
			if !strings.HasPrefix(got, tt.want) {
				t.Errorf("%s, with a %s cache: got %s; want %s", tt.name, cache, got, tt.want)
			}
		}
	}
	testkit.NoError(t, a.shared.Check(ctx))
}

func TestAckSeesChangesJustBeforeTheLock(t *testing.T) {
	c := newCluster(t)
	a, b := c.start(), c.start()
	from, to := a.Enrol("from"), a.Enrol("to")
	for name, tt := range map[string]struct {
		change  func(through int64)
		deleted int64
	}{
		"the same ack": {func(through int64) { a.ack(to, through) }, 0},
		"a part of it": {func(through int64) { a.ack(to, through-1) }, 1},
		"more mail":    {func(int64) { a.push(from, relaytest.Mail(from, to)) }, 2},
	} {
		b.ack(to, b.pull(to, relay.PullQuery{}).HeadSeq)
		a.push(from, relaytest.Mail(from, to), relaytest.Mail(from, to))
		through := b.pull(to, relay.PullQuery{}).LastSeq
		c.commitWhileWaiting(a, func() { tt.change(through) }, func() { testkit.Equal(t, name+": deleted", b.ack(to, through).Deleted, tt.deleted) })
		testkit.Succeeds(t, name+": check the counters", a.shared.Check(t.Context()))
	}
}

func TestRefusedAckReadsNoMail(t *testing.T) {
	c := newCluster(t)
	r := c.start()
	from, to := r.Enrol("from"), r.Enrol("to")
	r.push(from, relaytest.Mail(from, to), relaytest.Mail(from, to))
	page, caller := r.pull(to, relay.PullQuery{}), r.caller(to)
	conn := c.connect()
	testkit.Must(conn.Exec(t.Context(), "BEGIN; LOCK items")) // a read of mail now times out
	_, errEpoch := r.Relay.Ack(t.Context(), caller, "another epoch", float64(page.LastSeq))
	_, errFraction := r.Relay.Ack(t.Context(), caller, page.Epoch, 1.5)
	testkit.Must(conn.Exec(t.Context(), "ROLLBACK"))
	for code, err := range map[string]error{"EPOCH": errEpoch, "BAD_ACK": errFraction} {
		if e, ok := errors.AsType[*relay.Error](err); !ok || e.Code != code {
			t.Errorf("got %v; want %s", err, code)
		}
	}
}

func TestMailHoldsTheLockForOneRoundTrip(t *testing.T) {
	c := newCluster(t)
	hosted := func(s *setup) { withAccounts(s); s.Observers = []relay.Observer{embedded.Producer{}} }
	a, b := c.start(hosted), c.start(hosted)
	from, other, to := a.rotated(a.Enrol("from", "one")), a.Enrol("other", "one"), a.rotated(a.Enrol("to", "two"))
	a.listSenders(to, from, other)
	for _, r := range []*rig{b, a, b} {
		r.shared.lockedTrips.Store(0)
		r.push(from, relaytest.Mail(from, to), relaytest.Mail(from, other))
		r.push(other, relaytest.Mail(other, to), relaytest.Mail(other, to))
		last := r.pull(to, relay.PullQuery{}).LastSeq
		r.ack(to, last-1) // leaves an item, which becomes the oldest
		r.ack(to, last)
		testkit.Equal(t, "locked round trips", r.shared.lockedTrips.Load(), 1)
	}
	testkit.NoError(t, a.shared.Check(t.Context()))
}

func TestExpiryHoldsTheLockForFewRoundTrips(t *testing.T) {
	c := newCluster(t)
	r := c.start(withAccounts)
	r.Clock.Set(time.Now()) // mail from before the store's creation does not expire
	var hosts []*wiretest.Host
	for i := range 6 {
		hosts = append(hosts, r.rotated(r.Enrol(fmt.Sprint("host", i), fmt.Sprint("account", i))))
	}
	for i := range 30 {
		from := hosts[i%6]
		r.push(from, relaytest.Mail(from, hosts[(i+1+i/6)%6]))
	}
	testkit.Must(c.connect().Exec(t.Context(), "UPDATE items SET expires_at = 1"))
	r.shared.lockedTrips.Store(0)
	result := testkit.Must(r.Relay.SweepConfirmed(t.Context()))
	testkit.Equal(t, "expired and notified", fmt.Sprint(result.Expired.Envelopes, result.Notices), "30 30")
	if n := r.shared.lockedTrips.Load(); n > 8 {
		t.Errorf("expiring 30 items held the lock for %d round trips; want at most 8", n)
	}
	testkit.NoError(t, r.shared.Check(t.Context()))
}
