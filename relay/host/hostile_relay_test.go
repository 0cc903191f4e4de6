package host

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestInvalidAccepts(t *testing.T) {
	stranger := testkit.Must(wire.GenerateKey())
	results := func(edit func(r map[string]any)) func(w *world, c *proxiedCall) {
		return func(_ *world, c *proxiedCall) {
			c.editJSON(func(m map[string]any) {
				list, _ := m["results"].([]any)
				for _, one := range list {
					edit(one.(map[string]any))
				}
			})
		}
	}
	resigned := func(edit func(a *wire.Accept)) func(w *world, c *proxiedCall) {
		return func(w *world, c *proxiedCall) { c.editAccepts(w.relay.Key, edit) }
	}
	for _, l := range []struct {
		name string
		lie  func(w *world, c *proxiedCall)
		bad  bool // the whole response is invalid
	}{
		{name: "other bytes", lie: resigned(func(a *wire.Accept) { a.Targets[0].WireHash = wire.HashHex([]byte("other")) })},
		{name: "another target", lie: resigned(func(a *wire.Accept) { a.Targets[0].HostPubkey = stranger.Public() })},
		{name: "another sender", lie: resigned(func(a *wire.Accept) { a.SenderPubkey = stranger.Public() })},
		{name: "another item", lie: resigned(func(a *wire.Accept) { a.ItemID = wire.NewID(t0) })},
		{name: "another type", lie: resigned(func(a *wire.Accept) { a.Type = "relay-expired" })},
		{name: "no target", lie: resigned(func(a *wire.Accept) { a.Targets = nil })},
		{name: "no time", lie: resigned(func(a *wire.Accept) { a.At = "soon" })},
		{name: "no epoch", lie: resigned(func(a *wire.Accept) { a.Epoch = "" })},
		{name: "another relay's", lie: func(_ *world, c *proxiedCall) {
			c.editAccepts(stranger, func(a *wire.Accept) { a.RelayPubkey = stranger.Public() })
		}},
		{name: "signed by another key", lie: func(_ *world, c *proxiedCall) { c.editAccepts(stranger, func(*wire.Accept) {}) }},
		{name: "a time changed after signing", lie: results(func(r map[string]any) {
			r["accept"].(map[string]any)["at"] = "2999-01-01T00:00:00.000Z"
		})},
		{name: "no signature", lie: results(func(r map[string]any) { delete(r, "sig") })},
		{name: "no accept", lie: results(func(r map[string]any) { delete(r, "accept") })},
		{name: "a null accept", lie: results(func(r map[string]any) { r["accept"] = nil })},
		{name: "a duplicate without an accept", lie: results(func(r map[string]any) { r["status"] = "duplicate"; delete(r, "accept") })},
		{name: "a result of another item", lie: results(func(r map[string]any) { r["item_id"] = wire.NewID(t0) })},
		{name: "an unknown status", lie: results(func(r map[string]any) { r["status"] = "stored \x1b[2J" })},
		{name: "no results", lie: func(_ *world, c *proxiedCall) { c.response = []byte(`{"results":[]}`) }},
		{name: "results of null", lie: func(_ *world, c *proxiedCall) { c.response = []byte(`{"results":[null]}`) }, bad: true},
		{name: "an empty response", lie: func(_ *world, c *proxiedCall) { c.response = []byte(`{}`) }, bad: true},
		{name: "a member twice", lie: func(_ *world, c *proxiedCall) {
			c.response = append([]byte(`{"results":[],`), c.response[1:]...)
		}, bad: true},
	} {
		t.Run(l.name, func(t *testing.T) {
			quickCases(t, l.name, "other bytes", "another target", "signed by another key", "a duplicate without an accept", "no results")
			w := newWorld(t)
			alpha, beta, msgs := twoOverRelay(w, "hello")
			relay := w.newProxy()
			relay.setHooks(nil, tamperOn(callPush, func(c *proxiedCall) { l.lie(w, c) }))

			r := alpha.tick()
			testkit.Equal(t, "accepted", r.Relay.Accepted, 0)
			testkit.Equal(t, "failed", r.Relay.Failed, 1)
			if l.bad {
				testkit.Equal(t, "state", r.Relay.State, hostdb.RelayBadResponse)
			} else {
				testkit.Equal(t, "state", r.Relay.State, hostdb.RelayOK)
				testkit.Equal(t, "audited", alpha.auditCount("relay.bad_accept"), 1)
			}
			testkit.Equal(t, "outbox", alpha.outbox(), 1)
			testkit.Equal(t, "held by the relay, as far as alpha knows", alpha.count("relay_sent"), 0)
			if text := alpha.rowError(msgs[0]); text == "" || text != display.Line(text) {
				t.Errorf("got %q as the row's error; want a printable reason", text)
			}
			wantNotLost(alpha, beta, msgs...)

			relay.clearHooks()
			wantArriveOnce(alpha, beta, msgs...)
			relay.sawNoBody()
		})
	}
}

// The relay reports when it accepted an item and how long it retains items. Neither value
// may push the sender's deadline arbitrarily far.
func TestTimesOfAccepts(t *testing.T) {
	day := 24 * time.Hour
	for _, c := range []struct {
		at          string // "" keeps the real value
		retention   any    // nil keeps the real value
		least, most time.Duration
	}{
		{"", nil, 15 * day, 15 * day},
		{"2999-01-01T00:00:00.000Z", nil, 15 * day, 15*day + 5*time.Minute},
		{"1970-01-01T00:00:00.000Z", nil, 15 * day, 15 * day},
		{"0001-01-01T00:00:00.000Z", nil, 15 * day, 15 * day},
		{"", 10_000, 61 * day, 61 * day},
		{"2999-01-01T00:00:00.000Z", 10_000, 61 * day, 61*day + 5*time.Minute},
		{"", -5, 15 * day, 15 * day}, // invalid, so the default applies
		{"", 1e300, 15 * day, 61 * day},
		{"", "for ever", 15 * day, 15 * day},
		{"", 0.5, 15 * day, 15 * day},
	} {
		t.Run(fmt.Sprint(c.at, " ", c.retention), func(t *testing.T) {
			storetest.SkipUnlessQuick(t, c.retention == 10_000 || c.at == "1970-01-01T00:00:00.000Z")
			w := newWorld(t)
			alpha, beta, msgs := twoOverRelay(w, "hello")
			relay := w.newProxy()
			relay.setHooks(nil, func(p *proxiedCall) {
				switch {
				case p.call == callPush && c.at != "":
					p.editAccepts(w.relay.Key, func(a *wire.Accept) { a.At = c.at })
				case p.call == callInfo && c.retention != nil:
					p.editJSON(func(m map[string]any) { m["limits"].(map[string]any)["retention_days"] = c.retention })
				case p.call == callPull: // the relay never delivers what it accepted
					p.editPage(func(s *servedPage) { s.Items, s.Last, s.More = []servedItem{}, after(p), false })
				}
			})
			start := w.clock.Now()
			testkit.Equal(t, "accepted", alpha.tick().Relay.Accepted, 1)
			left := time.UnixMilli(alpha.queryValue[int64]("SELECT deadline FROM relay_sent")).Sub(start)
			if left < c.least || left > c.most {
				t.Errorf("got a deadline in %s; want %s to %s", left, c.least, c.most)
			}
			w.clock.Advance(left)
			testkit.Equal(t, "unconfirmed at the deadline", alpha.tick().Unconfirmed, 0)
			w.clock.Advance(time.Millisecond)
			testkit.Equal(t, "unconfirmed after it", alpha.tick().Unconfirmed, 1)
			testkit.Equal(t, "state", alpha.sentState(msgs[0]), "unconfirmed")
			testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 1)
			testkit.Equal(t, "outbox", alpha.outbox(), 0)
			testkit.Equal(t, "arrived", beta.copiesOf(msgs[0]), 0)
			relay.sawNoBody()
		})
	}
}

// after returns the queue position in a pull request.
func after(c *proxiedCall) (n int64) {
	_, _ = fmt.Sscan(c.in.URL.Query().Get("after"), &n)
	return n
}

func TestEpochsThatChangeWithEveryCall(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "one", "two", "three")
	relay := w.newProxy()
	n := 0
	next := func() string { n++; return fmt.Sprintf("epoch-%d", n) }
	relay.setHooks(nil, func(c *proxiedCall) {
		relay.mu.Lock()
		defer relay.mu.Unlock()
		switch c.call {
		case callInfo:
			c.editJSON(func(m map[string]any) { m["epoch"] = next() })
		case callPull:
			if c.status == http.StatusConflict {
				c.editJSON(func(m map[string]any) { m["epoch"] = next() })
			}
		case callPush:
			c.editAccepts(w.relay.Key, func(a *wire.Accept) { a.Epoch, a.At = next(), wire.FormatTime(w.clock.Now()) })
		}
	})
	for range 10 {
		before := relay.count("")
		alpha.tick()
		beta.tick()
		if calls := relay.count("") - before; calls > 40 {
			t.Errorf("got %d calls in a tick of two hosts; want a few", calls)
		}
		w.clock.Advance(time.Minute)
		wantNotLost(alpha, beta, msgs...)
	}
	testkit.Equal(t, "rows", alpha.outbox()+int(alpha.queryValue[int64]("SELECT count(*) FROM relay_sent WHERE state = 'relay-accepted'")), 3)
	if alpha.auditCount("relay.epoch_changed") == 0 {
		t.Error("no epoch change was noted")
	}
	relay.clearHooks()
	wantArriveOnce(alpha, beta, msgs...)
	relay.sawNoBody()
}

// The relay keeps changing its epoch, so the mail is pushed and accepted again and again.
// The sender must still get an alert eventually.
func TestRelayThatStartsOverForEver(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "hello")
	relay := w.newProxy()
	relay.setHooks(nil, func(c *proxiedCall) {
		switch c.call {
		case callInfo:
			c.editJSON(func(m map[string]any) { m["epoch"] = fmt.Sprint("epoch-", w.clock.Now().Unix()) })
		case callPush:
			c.editAccepts(w.relay.Key, func(a *wire.Accept) {
				a.Epoch, a.At = fmt.Sprint("epoch-", w.clock.Now().Unix()), wire.FormatTime(w.clock.Now())
			})
		}
	})
	days := 0
	for alpha.outbox() > 0 || alpha.sentState(msgs[0]) == "relay-accepted" {
		alpha.tick()
		w.clock.Advance(48 * time.Hour)
		if days += 2; days > 70 {
			t.Fatalf("after %d days the sender knows nothing; state %q", days, alpha.sentState(msgs[0]))
		}
	}
	testkit.Equal(t, "state", alpha.sentState(msgs[0]), "unconfirmed")
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 1)
	testkit.Equal(t, "arrived", beta.copiesOf(msgs[0]), 0)
}

func TestRelayWithAnotherKey(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "hello")
	relay := w.newProxy()
	other := testkit.Must(wire.GenerateKey())
	relay.setHooks(nil, func(c *proxiedCall) {
		switch c.call {
		case callInfo:
			c.editJSON(func(m map[string]any) { m["relay_pubkey"] = other.Public().String() })
		case callPush:
			c.editAccepts(other, func(a *wire.Accept) { a.RelayPubkey = other.Public() })
		}
	})
	before := relay.count("")
	for range 3 {
		testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayMismatch)
		w.clock.Advance(time.Hour)
	}
	testkit.Equal(t, "calls", relay.count("")-before, 3)
	testkit.Equal(t, "audited once", alpha.auditCount("relay.key_changed"), 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "sealed for it", alpha.count("wires"), 0)
	relay.clearHooks()
	wantArriveOnce(alpha, beta, msgs...)
	testkit.Equal(t, "state", alpha.relayRow().State, hostdb.RelayOK)
	relay.sawNoBody()
}

// If the relay replays an older, validly signed advertisement after the host has accepted a
// newer one, the host seals nothing for the old key.
func TestReplayedSealingKey(t *testing.T) {
	w := newWorld(t)
	alpha, beta, _ := twoOverRelay(w)
	lost := testkit.Must(wire.GenerateEncKey())
	old, sig := wire.MakeEncAd(beta.self.Keyring().Key, "beta", lost.Public(), t0.Add(-time.Hour), t0.Add(20*24*time.Hour))
	first := alpha.sendByRelay(beta, "first") // fetches the newer advertisement

	relay := w.newProxy()
	relay.setHooks(nil, tamperOn(callEncKey, func(c *proxiedCall) {
		c.editJSON(func(m map[string]any) { m["ad"], m["ad_sig"] = json.RawMessage(old), sig })
	}))
	second := alpha.send(beta, "second")
	alpha.lanFailedTwice()
	r := alpha.tick()
	testkit.Equal(t, "accepted", r.Relay.Accepted, 0)
	testkit.Equal(t, "failed", r.Relay.Failed, 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "sealed", alpha.queryValue[int64]("SELECT count(*) FROM wires WHERE msg = ?", second), int64(0))
	testkit.Equal(t, "audited", alpha.auditCount("enc_ad.refused"), 1)
	testkit.Contains(t, "refused because", alpha.queryValue[string]("SELECT ad_refused FROM peers"), adReplay)
	relay.clearHooks()
	wantArriveOnce(alpha, beta, first, second)
	testkit.Equal(t, "refusal kept", alpha.queryValue[string]("SELECT ad_refused FROM peers"), "")
	relay.sawNoBody()
}

// Absurd limits from a relay must neither stop the mail nor make the host send invalid requests.
func TestAbsurdLimits(t *testing.T) {
	absurd := map[string]any{}
	for _, k := range []string{"max_batch", "max_pull", "max_pull_bytes", "max_targets", "max_item_bytes", "max_wait_s", "retention_days"} {
		absurd[k] = 0
	}
	edits := map[string]func(limits map[string]any){
		"nothing": func(l map[string]any) { clear(l) },
		"zeros": func(l map[string]any) {
			for k := range absurd {
				l[k] = 0
			}
		},
		"below zero": func(l map[string]any) {
			for k := range absurd {
				l[k] = -1
			}
		},
		"huge": func(l map[string]any) {
			for k := range absurd {
				l[k] = 1e9
			}
		},
		"beyond numbers": func(l map[string]any) {
			for k := range absurd {
				l[k] = json.Number("1e300")
			}
		},
		"words": func(l map[string]any) {
			for k := range absurd {
				l[k] = "many"
			}
		},
		"halves": func(l map[string]any) {
			for k := range absurd {
				l[k] = 0.5
			}
		},
		"ones": func(l map[string]any) {
			for _, k := range []string{"max_batch", "max_pull", "max_pull_bytes", "max_targets"} {
				l[k] = 1
			}
		},
	}
	for name, edit := range edits {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "zeros", "huge")
			w := newWorld(t)
			alpha, beta, msgs := twoOverRelay(w, "one", "two", "three")
			relay := w.newProxy()
			relay.setHooks(func(c *proxiedCall) bool {
				if c.call == callPull {
					var limit, wait int
					_, _ = fmt.Sscan(c.in.URL.Query().Get("limit"), &limit)
					_, _ = fmt.Sscan(c.in.URL.Query().Get("wait"), &wait)
					if limit < 1 || limit > 10_000 || wait > 25 {
						t.Errorf("got a pull of %d items with a wait of %d s", limit, wait)
					}
				}
				return false
			}, tamperOn(callInfo, func(c *proxiedCall) {
				c.editJSON(func(m map[string]any) { edit(m["limits"].(map[string]any)) })
			}))
			wantArriveOnce(alpha, beta, msgs...)
			relay.sawNoBody()
		})
	}
}

// A message above the relay's size limit stays in the outbox for the LAN, and its row records why.
func TestItemLimitOfOne(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "hello")
	relay := w.newProxy()
	relay.setHooks(nil, tamperOn(callInfo, func(c *proxiedCall) {
		c.editJSON(func(m map[string]any) { m["limits"].(map[string]any)["max_item_bytes"] = 1 })
	}))
	testkit.Equal(t, "failed", alpha.relayPassOnly().Failed, 1)
	testkit.Contains(t, "the row", alpha.rowError(msgs[0]), "over the relay's limit")
	wantNotLost(alpha, beta, msgs...)
	relay.clearHooks()
	wantArriveOnce(alpha, beta, msgs...)
}

// If a relay rejects every sender list as too old, the host must not date its lists so far
// ahead that an honest relay would refuse them.
func TestSenderListNeverTaken(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "hello")
	relay := w.newProxy()
	gamma := w.host("gamma")
	pair(beta, gamma, false) // changes beta's sender list
	for _, status := range []int{http.StatusConflict, http.StatusBadRequest} {
		relay.setHooks(func(c *proxiedCall) bool {
			if c.call != callSenders {
				return false
			}
			c.status, c.response = status, []byte(`{"error":"no","code":"NOT_NEWER"}`)
			return true
		}, nil)
		for range 40 { // at 10 s per retry, this would exceed 5 minutes
			testkit.Equal(t, "state", beta.tick().Relay.State, hostdb.RelayOK)
		}
		if ahead := beta.relayRow().SendersIAT - w.clock.Now().UnixMilli(); ahead > 5*time.Minute.Milliseconds() {
			t.Errorf("after 40 responses with status %d, lists are dated %d ms ahead; want less than 5 minutes", status, ahead)
		}
	}
	relay.clearHooks()
	for range 3 {
		beta.tick()
		w.clock.Advance(2 * time.Second)
	}
	if _, named := w.relay.accepts(beta, gamma); !named {
		t.Error("the list was not published once the relay was honest again")
	}
	wantArriveOnce(alpha, beta, msgs...)
}
