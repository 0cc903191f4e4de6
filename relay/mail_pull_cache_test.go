package relay_test

//test:file core

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// firstRead returns what a poll that has just begun finds.
func firstRead(t *testing.T, r *relay.Control, caller relay.Caller, q relay.PullQuery) (relay.Page, error) {
	poll := r.StartPoll(caller, q)
	defer poll.Close()
	page, _, err := poll.Read(t.Context(), func(int64) bool { return true })
	return page, err
}

func TestIdleHostCausesNoRead(t *testing.T) {
	t.Parallel()
	r, ctx := newCacheRig(t), t.Context()
	idle := func() {
		caller := r.caller(r.ann)
		testkit.Must(firstRead(t, r.Relay, caller, relay.PullQuery{Wait: time.Second, WatchInfo: true}))
		testkit.Must(r.Relay.WatchPeers(ctx, caller, []wire.PublicKey{r.bob.Pub()}, nil))
	}
	idle()
	testkit.NoError(t, r.Relay.WriteHeartbeat(ctx))
	testkit.Must(r.Relay.PruneDenials(ctx))
	testkit.NoError(t, r.TryEnrol(r.bob, "", session{Account: "other", Client: "c-2", For: 2 * day}.proof()))
	r.listSenders(r.bob, r.ann)
	r.ack(r.bob, r.pull(r.bob, relay.PullQuery{}).LastSeq)
	views := r.watched.views.Load()
	idle()
	testkit.Equal(t, "reads", r.watched.views.Load()-views, 0)
}

// watcher is a host that polls, and that looks up its peers.
type watcher struct {
	*wiretest.Host
	caller       relay.Caller
	after        int64
	keys, former []wire.PublicKey
	lookup       relay.PeerLookup
}

// After each random change, a relay with caches must return what one without does, and a lookup's
// result must be the same for as long as its tag is.
func TestGeneratedPollsAndLookupsAreNeverStale(t *testing.T) {
	t.Parallel()
	checkGeneratedPolls(t, 6, func() []*rig { return []*rig{newRig(t, withoutRateLimits)} })
}

func TestGeneratedPollsAndLookupsAreNeverStaleOnReplicas(t *testing.T) {
	c := newCluster(t)
	checkGeneratedPolls(t, 2, func() []*rig {
		c.url = pgtest.URL(t)
		return []*rig{c.start(withoutRateLimits), c.start(withoutRateLimits)}
	})
}

func withoutRateLimits(s *setup) { s.Limits.PushesPerMinute, s.Limits.EnrolPerMinute = 1e6, 1e6 }

func checkGeneratedPolls(t *testing.T, rounds int, start func() (replicas []*rig)) {
	random := rand.New(rand.NewPCG(storetest.Seed(t), 0))
	for range rounds {
		replicas := start()
		r := replicas[0]
		var hosts []*wiretest.Host
		for i := range 6 {
			hosts = append(hosts, r.Enrol(fmt.Sprint("host-", i)))
		}
		var watchers []*watcher
		for _, h := range hosts[:3] {
			w := &watcher{Host: h, caller: r.caller(h)}
			listed := slices.DeleteFunc(slices.Clone(hosts), func(*wiretest.Host) bool { return random.IntN(6) == 0 })
			r.listSenders(h, listed...)
			for _, peer := range hosts[3:] {
				if random.IntN(5) == 0 {
					w.former = append(w.former, peer.Pub())
				} else {
					w.keys = append(w.keys, peer.Pub())
				}
			}
			watchers = append(watchers, w)
		}
		for step := range 25 {
			changer := replicas[random.IntN(len(replicas))]
			what := changer.changeAtRandom(random, hosts)
			for _, r := range replicas {
				r.Clock.Set(changer.Clock.Now())
				for _, w := range watchers {
					r.checkWatcher(fmt.Sprintf("step %d, after %s", step, what), w, random)
				}
			}
		}
	}
}

// changeAtRandom ignores refusals, because an earlier change may have removed the host.
func (r *rig) changeAtRandom(random *rand.Rand, hosts []*wiretest.Host) string {
	ctx, i := r.t.Context(), random.IntN(len(hosts))
	h, from := hosts[i], hosts[random.IntN(len(hosts))]
	r.Clock.Advance(time.Second)
	switch random.IntN(16) {
	case 0:
		_, _ = r.Relay.RevokeHost(ctx, h.Pub(), operator)
		return "a revocation"
	case 14, 15:
		revoked := slices.IndexFunc(hosts, func(h *wiretest.Host) bool {
			return len(testkit.Must(r.Relay.LookUpPeers(ctx, []wire.PublicKey{h.Pub()}, nil)).Revoked) > 0
		})
		if revoked >= 0 && random.IntN(2) == 0 {
			h = hosts[revoked]
		}
		_, _ = r.Relay.RevokeStolen(ctx, h.Pub(), operator)
		return "a theft"
	case 1, 2:
		next := wiretest.NewHost(h.Name)
		if _, err := r.rotate(h, next); err == nil {
			hosts[i] = next
		}
		return "a rotation"
	case 3:
		_, _ = r.Relay.ForgetHosts(ctx, []wire.PublicKey{h.Pub()}, r.Clock.Now().Add(day), operator)
		return "forgetting a host"
	case 4:
		_, _ = r.Relay.Block(ctx, h.Pub(), r.Clock.Now().Add(3*time.Second), operator)
		return "a block"
	case 5:
		testkit.Must(r.Relay.RotateEpoch(ctx, "test", "a restore"))
		return "a new epoch"
	case 6:
		_, _, _ = r.Relay.SetMove(ctx, []string{"", "https://new.example"}[random.IntN(2)], operator)
		return "a move"
	case 7, 8:
		_, _ = r.Relay.ChangeSenderMail(ctx, from.Pub(), []relay.MailOp{relay.MailHold, relay.MailRelease}[random.IntN(2)], relay.ItemRef{}, operator)
		return "a hold or release"
	}
	_, _ = r.Relay.Push(ctx, relaytest.Caller(from), []wire.PushItem{relaytest.Mail(from, h)})
	return "a push"
}

func (r *rig) checkWatcher(when string, w *watcher, random *rand.Rand) {
	t := r.t.(*testing.T)
	_, _ = r.authenticate(w.Host) // fills the cache of callers
	uncached := relay.Detached(relay.Options{Store: r.Options.Store, Key: r.Key, Version: r.Options.Version, Limits: r.Relay.Limits(), Now: r.Clock.Now})
	q := relay.PullQuery{After: w.after, Wait: time.Second, WatchInfo: true, WatchPeers: true}
	got, errGot := firstRead(t, r.Relay, w.caller, q)
	want, errWant := firstRead(t, uncached, w.caller, q)
	if want.InfoTag != "" { // it covers the start ID, which the other relay does not share
		want.InfoTag = testkit.Must(r.Relay.Info(t.Context(), nil)).Tag
	}
	if fmt.Sprint(got, errGot) != fmt.Sprint(want, errWant) {
		t.Fatalf("%s: got the page %v, %v; want %v, %v", when, got, errGot, want, errWant)
	}
	w.after = []int64{got.LastSeq, got.LastSeq, 0}[random.IntN(3)]
	if errGot != nil {
		return
	}
	lookup := testkit.Must(r.Relay.WatchPeers(t.Context(), w.caller, w.keys, w.former))
	describe := func(l relay.PeerLookup) string { return fmt.Sprint(l.Records, l.Revoked, string(l.Stolen)) }
	result := describe(testkit.Must(uncached.LookUpPeers(t.Context(), w.keys, w.former)))
	testkit.Equal(t, when+": lookup", describe(lookup), result)
	if w.lookup.PeersTag == got.PeersTag {
		testkit.Equal(t, when+": lookup while its tag is unchanged", result, describe(w.lookup))
	}
	w.lookup = lookup
}

func TestChangeOfAPeerEndsOnlyThePollsOfItsListers(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(r *rig, peer *wiretest.Host){
		"revocation": func(r *rig, peer *wiretest.Host) { r.revoke(peer) },
		"theft": func(r *rig, peer *wiretest.Host) {
			testkit.Must(r.Relay.RevokeStolen(r.t.Context(), peer.Pub(), operator))
		},
		"rotation": func(r *rig, peer *wiretest.Host) { r.rotated(peer) },
		"published rotation": func(r *rig, peer *wiretest.Host) {
			testkit.Equal(r.t, "problem", r.forget(peer), "")
			r.publishChain(peer, r.Enrol(peer.Name))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			lister, other, peer := r.Enrol("lister"), r.Enrol("other"), r.Enrol("peer")
			r.listSenders(lister, peer)
			r.listSenders(other, lister)
			isDone := func(p *relay.Poll) bool {
				_, done, err := p.Read(t.Context(), func(int64) bool { return true })
				testkit.NoError(t, err)
				return done
			}
			woken := map[string]bool{}
			var polls []*relay.Poll
			for _, h := range []*wiretest.Host{lister, other} {
				p := r.Relay.StartPoll(r.caller(h), relay.PullQuery{Wait: time.Hour, WatchPeers: true})
				defer p.Close()
				testkit.Equal(t, "done at first", isDone(p), false)
				p.Notify(func() { woken[h.Name] = true })
				polls = append(polls, p)
			}
			change(r, peer)
			testkit.Equal(t, "woken", fmt.Sprint(woken), "map[lister:true]")
			testkit.Equal(t, "the lister's poll is done", isDone(polls[0]), true)
			testkit.Equal(t, "the other poll is done", isDone(polls[1]), false)
		})
	}
}

func TestExtendedPollEndsWithItsSession(t *testing.T) {
	t.Parallel()
	r := newCacheRig(t)
	p := r.Relay.StartPoll(r.caller(r.ann), relay.PullQuery{Wait: time.Second})
	defer p.Close()
	p.Extend(time.Hour)
	if left := time.Until(p.Deadline()); left > quarter.For || left < quarter.For/2 {
		t.Errorf("the poll lasts %s; want the %s of its session", left, quarter.For)
	}
}

// startExtended starts an extended poll, and returns a function that reports whether its next read is the last.
func (r *rig) startExtended(h *wiretest.Host) (isDone func() bool) {
	p := r.Relay.StartPoll(r.caller(h), relay.PullQuery{Wait: time.Minute})
	r.t.Cleanup(p.Close)
	isDone = func() bool {
		_, done, err := p.Read(r.t.Context(), func(int64) bool { return true })
		testkit.NoError(r.t, err)
		return done
	}
	testkit.Equal(r.t, "done at first", isDone(), false)
	p.Extend(time.Hour)
	return isDone
}

func TestAbandonedExtendedPollsMakeWay(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PollsPerKey = 2 }))
	h := r.Enrol("laptop")
	oldest, older, newest := r.startExtended(h), r.startExtended(h), r.startExtended(h)
	testkit.Equal(t, "done", fmt.Sprint(oldest(), older(), newest()), "true false false")
	testkit.Equal(t, "long polls", r.Relay.LongPolls(), 2)
}

func TestExtendedPollShowsMailThatACopyHasTaken(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	sender, h := r.Enrol("sender"), r.Enrol("laptop")
	isDone := r.startExtended(h)
	r.pushed(sender, relaytest.Mail(sender, h), relay.StatusAccepted)
	r.ack(h, r.pull(h, relay.PullQuery{}).LastSeq)
	testkit.Equal(t, "done", isDone(), true)
}
