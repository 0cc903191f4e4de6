package relay_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *rig) readPresence(fn func(store.Reader, *relay.PresenceReader)) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		fn(v, testkit.Must(r.Relay.NewPresenceReader(v)))
		return nil
	})
}

func (r *rig) presenceOf(h *wiretest.Host) (got relay.Presence) {
	r.readPresence(func(v store.Reader, p *relay.PresenceReader) {
		got = testkit.Must(p.Presence(testkit.Must(v.Enrolment(h.Pub()))))
	})
	return got
}

func (r *rig) pullWith(version string, hosts ...*wiretest.Host) {
	r.t.Helper()
	for _, h := range hosts {
		_, err := relaytest.Pull(r.t.Context(), r.Relay, relaytest.Caller(h), relay.PullQuery{Version: version})
		testkit.Succeeds(r.t, "the pull of "+h.Name, err)
	}
}

// processes are the running relays of one store, on one clock.
type processes []*rig

func onProcesses(t *testing.T, test func(t *testing.T, all processes, a, b *rig)) {
	onClockedStores(t, withAccounts, func(t *testing.T, a, b *rig) { test(t, slices.Compact(processes{a, b}), a, b) })
}

// run writes the heartbeats of a period, in which the given hosts pull from each process in turn.
func (all processes) run(d time.Duration, hosts ...*wiretest.Host) {
	all[0].t.Helper()
	for i := range int(d / relay.HeartbeatInterval) {
		all[i%len(all)].pullWith("0.13.0", hosts...)
		all[0].Clock.Advance(relay.HeartbeatInterval)
		beatAll(all...)
	}
}

func (all processes) wantState(when string, h *wiretest.Host, want string) {
	all[0].t.Helper()
	for i, r := range all {
		testkit.Equal(r.t, fmt.Sprintf("%s: %s at process %d", when, h.Name, i), r.presenceOf(h).State, want)
	}
}

func (all processes) wantOfflineSince(when string, h *wiretest.Host, want time.Time) {
	all[0].t.Helper()
	for i, r := range all {
		if got := r.presenceOf(h); got.State != relay.Offline || !got.OfflineSince.Equal(want) {
			r.t.Errorf("%s: got %+v for %s at process %d; want it offline since %s", when, got, h.Name, i, want)
		}
	}
}

func (all processes) wantOnline(when string, want int64) {
	all[0].t.Helper()
	for i, r := range all {
		var got int64
		r.readPresence(func(_ store.Reader, p *relay.PresenceReader) { got, _ = p.CountOnline() })
		testkit.Equal(r.t, fmt.Sprintf("%s: the count at process %d", when, i), got, want)
	}
}

func TestHostIsOnlineForFiveMinutesAfterAPull(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, _ *rig) {
		ann := a.Enrol("ann")
		all.wantState("just enrolled", ann, relay.PresenceUnknown)
		all.run(10*time.Minute, ann)
		last := a.Clock.Now()
		a.pullWith("0.13.0", ann)
		all.run(4*time.Minute + 30*time.Second)
		all.wantState("just before", ann, relay.Online)
		all.wantOnline("just before", 1)
		all.run(30 * time.Second)
		all.wantOfflineSince("after five minutes", ann, last)
		all.wantOnline("after five minutes", 0)

		a.pullWith("0.13.0", ann)
		all[:1].wantState("on its return", ann, relay.Online)
		all.run(30 * time.Second)
		all.wantState("after a heartbeat", ann, relay.Online)
	})
}

func TestWaitingPollKeepsItsHostOnline(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, _ *rig) {
		ann := a.Enrol("ann")
		poll := a.Relay.StartPoll(relaytest.Caller(ann), relay.PullQuery{Wait: time.Hour})
		defer poll.Close()
		for range 4 {
			poll.RecordKeepAlive()
			all.run(4 * time.Minute)
		}
		all.wantState("while it waits", ann, relay.Online)
		testkit.Equal(t, "the version", a.presenceOf(ann).Version, relay.VersionUnknown)
	})
}

// A host that refuses the relay's key goes on asking for its info.
func TestOtherRequestsAreNotPresence(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, _ *rig) {
		ann, bob, enrolled := a.Enrol("ann"), a.Enrol("bob"), a.Clock.Now()
		for range 12 {
			testkit.Must(a.Relay.Info(t.Context(), new(a.caller(ann))))
			a.pushed(ann, relaytest.Mail(ann, bob), "accepted")
			all.run(time.Minute)
		}
		all.wantOfflineSince("without a pull", ann, enrolled)
		all.wantOnline("without a pull", 0)
	})
}

// presenceWrites counts the writes of hosts' rows.
type presenceWrites struct {
	store.Store
	n *int
}

func (s presenceWrites) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(presenceWritesTx{tx, s.n}) })
}

type presenceWritesTx struct {
	store.Tx
	n *int
}

func (tx presenceWritesTx) SetState(name string, value []byte) error {
	if strings.HasPrefix(name, state.Presence) {
		*tx.n++
	}
	return tx.Tx.SetState(name, value)
}

func TestOnlyChangesOfPresenceAreWritten(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, b *rig) {
		var writes int
		wantWrites := func(what string, want int) {
			t.Helper()
			testkit.Equal(t, "the writes for "+what, writes, want)
			writes = 0
		}
		restart := func() {
			for _, r := range all {
				r.Wrap = func(s store.Store) store.Store { return presenceWrites{s, &writes} }
				r.StartRelay()
			}
		}
		restart()
		ann, bob := a.Enrol("ann"), a.Enrol("bob")
		all.run(time.Minute, ann, bob)
		wantWrites("the first pulls", 2)
		all.run(10*time.Minute, ann, bob)
		wantWrites("a steady fleet", 0)
		restart()
		all.run(3 * time.Minute)
		all.run(10*time.Minute, ann, bob)
		wantWrites("a restart", 0)
		for range 14 {
			b.pullWith("0.13.0", ann, bob)
			all.run(30 * time.Second)
		}
		wantWrites("a move to one replica", 0)
		all.wantOnline("after the move", 2)
		all.run(10*time.Minute, ann)
		wantWrites("a host that stops", 1)
		a.pullWith("0.14.0", ann)
		all.run(time.Minute)
		wantWrites("an upgrade", 1)
	})
}

func TestPresenceHasTheLastVersion(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, b *rig) {
		ann := a.Enrol("ann")
		all.run(10*time.Minute, ann)
		b.pullWith("0.13.0", ann)
		a.pullWith("0.14.0", ann)
		testkit.Equal(t, "at once", a.presenceOf(ann).Version, "0.14.0")
		all.run(6 * time.Minute)
		for _, r := range all {
			all.wantState("later", ann, relay.Offline)
			testkit.Equal(t, "offline", r.presenceOf(ann).Version, "0.14.0")
		}
	})
}

func TestOutageMakesNoHostOffline(t *testing.T) {
	for name, outage := range map[string]func(all processes){
		"stopped": func(all processes) {
			all[0].Clock.Advance(3 * time.Hour)
			for _, r := range all {
				r.StartRelay()
			}
		},
		"clock set forward": func(all processes) { all[0].Clock.Advance(3 * day) },
		"clock set back":    func(all processes) { all[0].Clock.Advance(-3 * day) },
	} {
		t.Run(name, func(t *testing.T) {
			onProcesses(t, func(t *testing.T, all processes, a, _ *rig) {
				ann, bob, eve := a.Enrol("ann"), a.Enrol("bob"), a.Enrol("eve")
				all.run(time.Minute, ann, bob, eve)
				all.run(10*time.Minute, ann, bob)
				outage(all)
				for range 9 {
					all.wantState("before its return", ann, relay.Online)
					all.wantState("offline before", eve, relay.Offline)
					all.run(30 * time.Second)
				}
				all.wantOnline("before the return", 2)
				all.run(4*time.Minute, ann)
				all.wantState("returned", ann, relay.Online)
				all.wantState("not returned", bob, relay.Offline)
				all.wantOnline("settled", 1)
				if since := a.presenceOf(eve).OfflineSince; since.After(a.Clock.Now()) {
					t.Errorf("got a host that is offline since %s; want no time in the future", since)
				}
			})
		})
	}
}

func TestReplicaAdoptsTheHostsOfADeadOne(t *testing.T) {
	for name, meanwhile := range map[string]func(all processes, ann *wiretest.Host){
		"while it runs": func(all processes, ann *wiretest.Host) {
			all[1].pullWith("0.13.0", ann)
			all.run(time.Minute)
		},
		"while it was cut off": func(all processes, ann *wiretest.Host) {
			all[1:].run(time.Minute, ann)
			all[0].Clock.Advance(3 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onProcesses(t, func(t *testing.T, all processes, a, b *rig) {
				ann := a.Enrol("ann")
				all.run(10 * time.Minute)
				meanwhile(processes{a, b}, ann)
				all[:1].wantState("at first", ann, relay.Online)
				all[:1].run(8 * time.Minute)
				all[:1].wantState("later", ann, relay.Offline)
				all[:1].wantOnline("later", 0)
			})
		})
	}
}

func TestPresenceAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	all := processes{r}
	active, stopped, gone := r.Enrol("active"), r.Enrol("stopped"), r.Enrol("gone")
	all.run(2 * time.Hour)
	r.caller(active)
	r.caller(stopped)
	all.run(time.Minute)
	r.setSamples([]state.Kind{{Name: state.PresenceSummary}}, nil) // as 0.12.0 leaves the store
	r.Clock.Advance(time.Hour)
	r.restart()
	all.wantOfflineSince("long gone", gone, t0)
	all.run(4 * time.Minute)
	all.wantState("before its first pull", active, relay.PresenceUnknown)
	all.run(time.Minute, active)
	all.wantState("after its first pull", active, relay.Online)
	all.wantOfflineSince("not returned", stopped, t0.Add(2*time.Hour))
	testkit.Equal(t, "the version", r.presenceOf(stopped).Version, relay.VersionUnknown)
	all.run(time.Minute, active)
	r.restart()
	all.wantOfflineSince("after a restart", stopped, t0.Add(2*time.Hour))
}

func TestStoppedRelayShowsNoHostAsOnline(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, _ *rig) {
		ann, bob := a.Enrol("ann"), a.Enrol("bob")
		all.run(time.Minute, ann, bob)
		all.run(10*time.Minute, ann)
		a.Relay = relay.Detached(a.Options)
		if a.shared != nil {
			all.wantState("beside running replicas", ann, relay.Online)
			all.wantOnline("beside running replicas", 1)
			a.Clock.Advance(2 * time.Minute)
		}
		testkit.Equal(t, "a host that was online", a.presenceOf(ann), relay.Presence{State: relay.PresenceUnknown, Version: "0.13.0"})
		all.wantState("a host that was offline", bob, relay.Offline)
		a.readPresence(func(_ store.Reader, p *relay.PresenceReader) {
			_, known := p.CountOnline()
			testkit.Equal(t, "the count is known", known, false)
		})
	})
}

func TestPresenceOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	all, ann, bob := processes{r}, r.Enrol("ann"), r.Enrol("bob")
	all.run(10*time.Minute, ann)
	rows := func() string { return r.rowsOf(state.Kind{Name: state.Presence}) }
	before, last := rows(), r.Clock.Now().Add(-relay.HeartbeatInterval)
	r.full.Store(true)
	r.restart()
	r.Clock.Set(last)
	r.pullWith("0.13.0", ann)
	all.run(10*time.Minute, bob)
	testkit.Equal(t, "the rows", rows(), before)
	check := func(when string) {
		all.wantOfflineSince(when, ann, last)
		all.wantState(when, bob, relay.Online)
		all.wantOnline(when, 1)
	}
	check("while it is full")
	r.full.Store(false)
	all.run(2*time.Minute, bob)
	r.restart()
	check("after it was freed")
}

func TestEndedEnrolmentsAreNotCounted(t *testing.T) {
	for name, end := range map[string]func(r *rig, h *wiretest.Host){
		"revoke": (*rig).revoke,
		"leave":  func(r *rig, h *wiretest.Host) { r.leave(h) },
		"forget": func(r *rig, h *wiretest.Host) { testkit.Equal(r.t, "the problem", r.forget(h), "") },
		"purge":  func(r *rig, _ *wiretest.Host) { r.purge("acme") },
	} {
		t.Run(name, func(t *testing.T) {
			onProcesses(t, func(t *testing.T, all processes, a, _ *rig) {
				ann, bob := a.Enrol("ann", "acme"), a.Enrol("bob", "other")
				all.run(6*time.Minute, ann, bob)
				all.wantOnline("before", 2)
				end(a, ann)
				if a.shared == nil {
					all.wantOnline("at once", 1)
				}
				all.run(6*time.Minute, bob) // a replica without a poll of the host learns of it when that expires
				all.wantOnline("later", 1)
				if rows := a.rowsOf(state.Kind{Name: state.Presence}); strings.Contains(rows, ann.Pub().String()) {
					t.Errorf("got the rows %s; want none of ann", rows)
				}
			})
		})
	}
}

func TestPresenceFollowsARotation(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, b *rig) {
		ann, bob := a.Enrol("ann"), a.Enrol("bob")
		all.run(6 * time.Minute)
		b.pullWith("0.13.0", ann, bob)
		all.run(time.Minute)
		ann, bob = a.rotated(ann), a.rotated(bob)
		for range 6 {
			all.wantState("before a pull with the new key", ann, relay.Online)
			all.run(30 * time.Second)
		}
		all.wantOnline("rotated", 2)
		all.run(7*time.Minute, ann)
		all.wantState("it pulls", ann, relay.Online)
		all.wantState("it has stopped", bob, relay.Offline)
		all.wantOnline("later", 1)
	})
}

func TestRotationIntoAnOnlineKeyKeepsItOnline(t *testing.T) {
	onProcesses(t, func(t *testing.T, all processes, a, b *rig) {
		old, next := a.Enrol("ann"), a.Enrol("next")
		all.run(time.Minute, old)
		all.run(7*time.Minute, next)
		testkit.Must(a.rotate(old, next))
		b.pullWith("0.13.0", next)
		beatAll(all...)
		a.View(func(v store.Reader) error {
			row, err := v.State(state.Presence + next.Pub().String())
			testkit.Contains(t, "the stored row", string(row), `"online":true`)
			return err
		})
	})
}

func TestLargeFleetIsAdoptedAfterARestart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	all, hosts := processes{r}, r.addHosts(1100)
	all.run(30*time.Second, hosts...)
	r.restart()
	all.run(30 * time.Second)
	all.wantOnline("adopted", 1100)
	all.run(6*time.Minute, hosts[:3]...)
	r.restart()
	all.run(30 * time.Second)
	all.wantOnline("most have stopped", 3)
}

// addHosts enrols hosts in one transaction, bypassing the relay's rules.
func (r *rig) addHosts(n int) (hosts []*wiretest.Host) {
	for i := range n {
		hosts = append(hosts, wiretest.NewHost(fmt.Sprint("host-", i)))
	}
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) error {
		for _, h := range hosts {
			if err := tx.PutEnrolment(store.Enrolment{Key: h.Pub(), Name: h.Name, AuthorizedBy: "host-key", EnrolledAt: r.Clock.Now()}); err != nil {
				return err
			}
		}
		return nil
	}))
	return hosts
}
