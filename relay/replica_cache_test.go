package relay_test

//test:file core

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

var idlePoll = relay.PullQuery{Wait: time.Hour, WatchInfo: true, WatchPeers: true}

func readPoll(t *testing.T, p *relay.Poll) (relay.Page, bool, error) {
	return p.Read(t.Context(), func(int64) bool { return true })
}

func TestIdleHostCausesNoReadOnAReplica(t *testing.T) {
	a, b := twoReplicas(t, withAccounts)
	idle, busy := a.Enrol("idle"), a.Enrol("busy")
	a.listSenders(idle, busy)
	requests := func() {
		caller := b.caller(idle)
		page := testkit.Must(firstRead(t, b.Relay, caller, idlePoll))
		lookup := testkit.Must(b.Relay.WatchPeers(t.Context(), caller, []wire.PublicKey{busy.Pub()}, nil))
		if page.PeersTag == "" || lookup.PeersTag != page.PeersTag {
			t.Errorf("got the tags %q and %q; want the same one", page.PeersTag, lookup.PeersTag)
		}
	}
	// Two things rarely cause a read: a carry in the stamp, and keys that share a version.
	undisturbed := func(name string) bool {
		requests()
		beatAll(a, b)
		other := a.Enrol(name)
		a.listSenders(other, idle)
		a.pushed(idle, relaytest.Mail(idle, other), relay.StatusAccepted)
		b.ack(other, b.pull(other, relay.PullQuery{}).LastSeq)
		return b.shared.RoundTrips(requests) == 0
	}
	testkit.Equal(t, "served from memory", undisturbed("first") || undisturbed("second"), true)
	testkit.Equal(t, "the other replica's tag", testkit.Must(firstRead(t, a.Relay, a.caller(idle), idlePoll)).PeersTag,
		testkit.Must(firstRead(t, b.Relay, b.caller(idle), idlePoll)).PeersTag)
}

// commitSilently runs a statement and replaces the whole stamp, as a transfer does. It sends no notification.
func (c cluster) commitSilently(statement string, args ...any) {
	testkit.Must(c.connect().Exec(c.t.Context(), "WITH change AS ("+statement+`) UPDATE writer SET commits = commits + 1,
		stamp = ~stamp, hosts_stamp = ~hosts_stamp`, args...))
}

func TestReplicaFollowsARevocationWithoutANotification(t *testing.T) {
	c := newCluster(t)
	r := c.start()
	lister, peer := r.Enrol("lister"), r.Enrol("peer")
	r.listSenders(lister, peer)
	r.pushed(peer, relaytest.Mail(peer, peer), relay.StatusAccepted)
	peerCaller, after := r.caller(peer), idlePoll
	after.After = testkit.Must(firstRead(t, r.Relay, peerCaller, idlePoll)).LastSeq

	key := peer.Pub()
	c.commitSilently("UPDATE enrolments SET revoked_at = 1 WHERE host_pubkey = $1", key[:])
	own := r.Relay.StartPoll(peerCaller, after)
	defer own.Close()
	own.Expire()
	_, _, err := readPoll(t, own)
	refused(t, "a poll", err, relay.Unauthorized, "")
	_, err = r.Relay.Push(t.Context(), peerCaller, []wire.PushItem{relaytest.Mail(peer, lister)})
	refused(t, "a push", err, relay.Unauthorized, "")
	_, err = r.authenticate(peer)
	refused(t, "another request", err, relay.Unauthorized, "")
}

func TestReplicaWakesTheListersOfAChangedPeer(t *testing.T) {
	c := newCluster(t)
	a, b := c.start(), c.start()
	detached := relay.Detached(c.open().Options)
	for name, change := range map[string]func(*wiretest.Host){
		"revoked":  a.revoke,
		"rotated":  func(h *wiretest.Host) { a.rotated(h) },
		"detached": func(h *wiretest.Host) { testkit.Must(detached.RevokeHost(t.Context(), h.Pub(), operator)) },
	} {
		lister, peer := a.Enrol("lister-"+name), a.Enrol(name)
		a.listSenders(lister, peer)
		poll := b.Relay.StartPoll(b.caller(lister), idlePoll)
		defer poll.Close()
		_, done, err := readPoll(t, poll)
		testkit.Equal(t, name+": done at first", done || err != nil, false)
		change(peer)
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
		defer cancel()
		for !done {
			testkit.NoError(t, poll.Wait(ctx))
			_, done, err = readPoll(t, poll)
			testkit.NoError(t, err)
		}
	}
}

// A response from memory must include every commit before its request, whether or not a notification has arrived.
func TestReplicaNeverEndsAPollWithAnOutdatedPage(t *testing.T) {
	a, b := twoReplicas(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1e6 }))
	from, to := a.Enrol("from"), a.Enrol("to")
	caller, q := b.caller(to), idlePoll
	for i := range 30 {
		testkit.Must(firstRead(t, b.Relay, caller, q))
		a.push(from, relaytest.Mail(from, to))
		poll := b.Relay.StartPoll(caller, q)
		poll.Expire()
		page, _, err := readPoll(t, poll)
		poll.Close()
		if err != nil || len(page.Items) != 1 {
			t.Fatalf("poll %d: got %+v, %v; want the new item", i, page, err)
		}
		q.After = page.LastSeq
	}
}
