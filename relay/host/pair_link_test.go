package host

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	callOffers   = "POST /v2/relay/pairing/offers"
	callRequests = "POST /v2/relay/pairing/requests"
)

func (h *testHost) link() wire.Link { return h.linkWith(LinkOptions{}) }

// linkWith creates a link and passes it through its text form.
func (h *testHost) linkWith(o LinkOptions) wire.Link {
	h.w.t.Helper()
	o.Life = LinkLife
	l, err := h.NewPairLink(h.w.t.Context(), o)
	testkit.NoError(h.w.t, err)
	return testkit.Must(wire.ParseLink(testkit.Must(l.Text())))
}

func (h *testHost) useLink(l wire.Link) (confirmed bool) {
	h.w.t.Helper()
	confirmed, err := h.JoinLink(h.w.t.Context(), l)
	testkit.NoError(h.w.t, err)
	return confirmed
}

func (h *testHost) wantJoinError(l wire.Link, want error, text string) {
	h.w.t.Helper()
	if _, err := h.JoinLink(h.w.t.Context(), l); !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		h.w.t.Errorf("%s joins: got %v; want %v with %q", h.Name(), err, want, text)
	}
}

// wantPeers checks that h has exactly these peers, under their current keys.
func (h *testHost) wantPeers(peers ...*testHost) {
	h.w.t.Helper()
	var got, want []string
	for _, p := range testkit.Must(h.Peers(h.w.t.Context())) {
		got = append(got, p.Name+" "+p.Fingerprint)
	}
	for _, p := range peers {
		want = append(want, p.Name()+" "+p.Key().Fingerprint())
	}
	if slices.Sort(want); !slices.Equal(got, want) {
		h.w.t.Errorf("%s has the peers %q; want %q", h.Name(), got, want)
	}
}

func wantMailBothWays(a, b *testHost) {
	a.w.t.Helper()
	there, back := a.send(b, "there"), b.send(a, "back")
	runRounds(a, b)
	wantConfirmedOnce(a, b, there)
	wantConfirmedOnce(b, a, back)
}

func (r *testRelay) slotRows() []string {
	return testkit.Must(store.View(r.w.t.Context(), r.Store, func(v store.Reader) ([]string, error) {
		return v.StateNames("pairing ", "pairing ", 1000)
	}))
}

// Both hosts have sender lists that exclude each other, and they are never online together.
func TestLinkPairsHostsThatTakeTurns(t *testing.T) {
	w := newWorld(t)
	w.useScrypt = true
	home, work, third := w.host("home"), w.host("work"), w.host("third")
	pair(home, third, false)
	pair(work, third, false)
	work.tick()
	link := home.link()
	w.clock.Advance(time.Hour)
	testkit.Equal(t, "confirmed", work.useLink(link), false)
	hasCheck(t, work.doctor(), LevelWarn, "pairing", "home has not confirmed")
	early := work.send(home, "early")
	work.tick()
	testkit.Equal(t, "items in the queue of the inviting host", w.relay.queued(home), 0)

	w.clock.Advance(20 * time.Hour)
	home.tick()
	home.wantPeers(third, work)
	back := home.send(work, "back")
	testkit.Equal(t, "accepted while the joining host is offline", home.tick().Relay.Accepted, 1)

	w.clock.Advance(30 * time.Hour) // the link has expired, but its reply is still there
	runRounds(work, home)
	testkit.Equal(t, "warnings", len(checksOf(work.doctor(), LevelWarn, "pairing")), 0)
	wantConfirmedOnce(work, home, early)
	wantConfirmedOnce(home, work, back)
}

func TestMailThatOvertakesThePairingArrives(t *testing.T) {
	w := newWorld(t)
	home, work := w.host("home"), w.host("work")
	work.useLink(home.link())
	early := work.send(home, "early")
	work.tick()
	w.relay.on("POST", "/v2/relay/pairing/offers", requestLost)
	testkit.Equal(t, "quarantined", home.tick().Relay.Quarantined, 1)
	hasCheck(t, home.doctor(), LevelWarn, "pairing", "delayed")
	w.relay.intercept(nil)
	runRounds(home, work)
	wantConfirmedOnce(work, home, early)
	testkit.Equal(t, "warnings", len(checksOf(home.doctor(), LevelWarn, "pairing")), 0)
}

func TestLinkWorksOnce(t *testing.T) {
	w := newWorld(t)
	home, work, late := w.host("home"), w.host("work"), w.host("late")
	link := home.link()
	work.useLink(link)
	late.wantJoinError(link, ErrLinkRefused, "another host has used")
	home.tick()
	late.wantJoinError(link, ErrLinkRefused, "another host has used")
	testkit.Equal(t, "confirmed when repeated", work.useLink(link), true)
	home.wantJoinError(link, ErrLinkRefused, "on the other machine")
	home.wantPeers(work)
	work.wantPeers(home)
	late.wantPeers()
}

func TestRefusalEndsThePairingAndReturnsMail(t *testing.T) {
	for text, spoil := range map[string]func(home *testHost){
		"had expired": func(home *testHost) { home.w.clock.Advance(LinkLife + time.Second) },
		"cancelled": func(home *testHost) {
			links, _, err := home.CancelPairing(home.w.t.Context())
			testkit.Equal(home.w.t, "links", testkit.Must(links, err), 1)
		},
		"already has a peer": func(home *testHost) { home.pin(home.w.host("WORK"), deadAddr) },
	} {
		t.Run(text, func(t *testing.T) {
			w := newWorld(t)
			home, work := w.host("home"), w.host("work")
			work.useLink(home.link())
			spoil(home)
			before := home.count("peers")
			home.tick()
			testkit.Equal(t, "peers of the inviting host", home.count("peers"), before)
			msg := work.send(home, "early")
			work.tick()
			work.wantPeers()
			testkit.Contains(t, "alert", work.alertText("owner"), text)
			testkit.Equal(t, "logged refusals", work.auditCount("peer.refused"), 1)
			testkit.Equal(t, "route", work.firstRoute(msg).State, "undelivered")
		})
	}
}

func TestLinkAndItsTokenEndTogether(t *testing.T) {
	w := newWorld(t)
	home, work, near := w.host("home"), w.host("work"), w.host("near")
	both := func() (string, wire.Link) {
		token := testkit.Must(home.NewPairToken(t.Context(), TokenLife))
		return token, testkit.Must(home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, Token: token}))
	}
	token, link := both()
	work.useLink(link)
	home.tick()
	_, err := near.JoinPeer(t.Context(), home.startLANServer(), token, near.addr)
	testkit.ErrorIs(t, "error", err, ErrPairRefused)

	token, link = both()
	testkit.Must(near.JoinPeer(t.Context(), home.startLANServer(), token, near.addr))
	home.tick()
	w.host("late").wantJoinError(link, ErrLinkRefused, "cancelled")
	home.wantPeers(near, work)
}

func TestLinkAdmitsNobodyToAPrivateRelay(t *testing.T) {
	w := newApprovalWorld(t)
	home, work, guest := w.host("home"), w.host("work"), w.host("guest")
	w.relay.approve(home)
	link := home.link()
	work.wantJoinError(link, ErrAwaitingApproval, "not approved")
	home.tick()
	home.wantPeers()
	work.wantPeers()
	w.relay.approve(work)
	work.useLink(link)

	invited := testkit.Must(home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, Invite: wire.Link{Invite: new(w.relay.invite())}}))
	guest.useLink(invited)
	w.host("late").wantJoinError(invited, ErrNotEnrolled, "spent")
	home.tick()
	home.wantPeers(guest, work)
}

func TestRevokedHostCompletesNoPairing(t *testing.T) {
	action := relay.Action{Actor: "ann", Reason: "stolen"}
	for name, lockOut := range map[string]func(*relay.Control, wire.PublicKey) error{
		"revoked": func(r *relay.Control, key wire.PublicKey) error {
			_, err := r.RevokeHost(t.Context(), key, action)
			return err
		},
		"blocked": func(r *relay.Control, key wire.PublicKey) error {
			_, _, err := r.AddDenial(t.Context(), relay.DenialSpec{HostFP: key.Fingerprint()}, action)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			home, work, thief := w.host("home"), w.host("work"), w.host("thief")
			rotateAndLockOut := func(h *testHost) {
				testkit.Must(h.RotateKey(t.Context()))
				h.tick()
				testkit.NoError(t, lockOut(w.relay.Relay, h.Key()))
			}
			link := home.link()
			thief.useLink(link)
			rotateAndLockOut(thief)
			home.tick()
			home.wantPeers()

			rotateAndLockOut(home)
			work.wantJoinError(link, ErrLinkRefused, "does not know the link")
			work.wantPeers()
		})
	}
}

func TestLateRefusalKeepsAPairingMadeAnotherWay(t *testing.T) {
	for name, pairAgain := range map[string]func(home, work *testHost){
		"token of the inviting host": func(home, work *testHost) {
			ctx := home.w.t.Context()
			testkit.Must(work.JoinPeer(ctx, home.startLANServer(), testkit.Must(home.NewPairToken(ctx, TokenLife)), work.addr))
		},
		"token of the joining host": func(home, work *testHost) {
			ctx := home.w.t.Context()
			testkit.Must(home.JoinPeer(ctx, work.startLANServer(), testkit.Must(work.NewPairToken(ctx, TokenLife)), home.addr))
		},
		"link of the joining host": func(home, work *testHost) {
			home.w.relay.on("POST", "/v2/relay/pairing/requests", requestLost)
			link := work.link()
			home.w.relay.intercept(nil)
			home.useLink(link)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			home, work := w.host("home"), w.host("work")
			work.useLink(home.link())
			w.clock.Advance(LinkLife + time.Second)
			home.tick()
			home.wantPeers()
			pairAgain(home, work)
			runRounds(work, home)
			work.wantPeers(home)
			home.wantPeers(work)
			wantMailBothWays(home, work)
		})
	}
}

func TestLinkReplacesNoV1RelayInUse(t *testing.T) {
	w := newWorld(t)
	home, work := w.host("home"), w.host("work")
	link := home.link()
	link.RelayURL = "http://" + deadAddr
	w.relay.onlyV1()
	work.opts.RelayURL = ""
	work.reopen()
	testkit.Must(work.SetRelay(t.Context(), w.relay.url, ""))
	testkit.Equal(t, "state", work.tick().Relay.State, "ok-v1")
	work.wantJoinError(link, errOtherRelay, "relay unset")
	testkit.Equal(t, "relay", work.RelayURL(), w.relay.url)
}

func TestLinkReplacesNoTrustedRelay(t *testing.T) {
	w := newWorld(t)
	home, work := w.host("home"), w.host("work")
	work.opts.RelayURL = ""
	work.reopen()
	link := home.link()
	wrongKey, elsewhere, alias := link, link, link
	wrongKey.Fingerprint = home.Key().Fingerprint()
	elsewhere.RelayURL, elsewhere.Fingerprint, alias.RelayURL = "http://"+deadAddr, wrongKey.Fingerprint, "http://"+deadAddr

	_, err := work.JoinLink(t.Context(), wrongKey)
	_, mismatch := errors.AsType[*KeyMismatchError](err)
	testkit.Equal(t, "key mismatch", mismatch, true)
	if text := err.Error(); !strings.Contains(text, "ask for a new link") || strings.Contains(text, "relay set") {
		t.Errorf("got %q; want advice to get a new link, because no other key makes this one work", text)
	}
	work.wantJoinError(elsewhere, ErrRelayUnusable, deadAddr) // a relay that was never reached may be replaced
	work.useLink(link)
	work.wantJoinError(wrongKey, errOtherRelay, "trusts only")
	work.wantJoinError(wrongKey, errOtherRelay, "ask for a new link")
	work.wantJoinError(elsewhere, errOtherRelay, "relay unset")
	work.useLink(alias)
	testkit.Equal(t, "relay", work.RelayURL(), w.relay.url)
	_, err = home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, Invite: elsewhere})
	testkit.Equal(t, "an invite for another relay is refused", errors.Is(err, errOtherRelay), true)
}

func TestRelayWithoutPairingIsExplained(t *testing.T) {
	w := newWorld(t)
	home, work := w.host("home"), w.host("work")
	link := home.link()
	w.newProxy().setHooks(nil, func(c *proxiedCall) {
		if strings.Contains(c.call, "pairing") {
			c.status, c.response = http.StatusNotFound, []byte(`{"error":"not found","code":"NOT_FOUND"}`)
		}
	})
	work.wantJoinError(link, errOldRelay, "AgentMBX 0.5.x")
	_, err := home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife})
	testkit.Equal(t, "error", err, errOldRelay)
	testkit.Equal(t, "state", home.tick().Relay.State, "ok")
}

func TestSlotsAreBoundedAndExpire(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	s := testkit.Must(home.relay.connectNow(t.Context()))
	var offers []wire.PairSlot
	for i := range wire.MaxPairSlots * 2 {
		offers = append(offers, wire.PairSlot{ID: wire.LinkKey{Key: [32]byte{byte(i)}}.SlotID(), Expires: 1 << 50})
	}
	for _, bad := range [][]wire.PairSlot{offers, {{ID: "short"}}, {{ID: offers[0].ID, Reply: wire.PairReply{Result: strings.Repeat("x", 5000)}}}} {
		_, err := s.client.OfferPairings(t.Context(), s.relayCaller(), bad)
		testkit.Equal(t, "status", statusOf(err), http.StatusBadRequest)
	}
	for batch := range slices.Chunk(offers, wire.MaxPairSlots-10) {
		testkit.Equal(t, "slots returned", len(testkit.Must(s.client.OfferPairings(t.Context(), s.relayCaller(), batch))), len(batch))
	}
	row := w.relay.slotRows()[0]
	stored := testkit.Must(store.View(t.Context(), w.relay.Store, func(v store.Reader) ([]wire.PairSlot, error) { return store.StateJSON[[]wire.PairSlot](v, row) }))
	testkit.Equal(t, "slots stored", len(stored), wire.MaxPairSlots)

	sweepAfter := func(d time.Duration) int {
		w.clock.Advance(d)
		testkit.Must(w.relay.Relay.Sweep(t.Context()))
		return len(w.relay.slotRows())
	}
	testkit.Equal(t, "rows before the limit", sweepAfter(wire.MaxLinkLife+wire.PairSlotRetention), 1)
	testkit.Equal(t, "rows after the limit", sweepAfter(wire.MaxAhead), 0)
}

//test:slow
func TestUnusedLinksAreLimitedButUsedOnesAreNot(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	home.pairingKey = func(token string) (key [32]byte) { return [32]byte([]byte(token)) }
	for range 3 {
		for range maxTokens {
			home.link()
		}
		_, err := home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife})
		testkit.Equal(t, "error", err, errTooManyLinks)
		w.clock.Advance(LinkLife + time.Second)
	}
	proxy := w.newProxy()
	runRounds(home)
	testkit.Equal(t, "publications without an open link", proxy.count(callOffers), 1)
	testkit.Equal(t, "warnings", len(checksOf(home.doctor(), LevelWarn, "pairing")), 0)
}

// lateRelay delays the response to one call.
type lateRelay struct {
	meteredLink
	call string
	by   time.Duration
}

func (l *lateRelay) RoundTrip(in *http.Request) (*http.Response, error) {
	if in.Method+" "+in.URL.Path == l.call {
		if err := backoff.Sleep(in.Context(), l.by); err != nil {
			return nil, err
		}
	}
	return l.meteredLink.RoundTrip(in)
}

func TestLinkTimeoutCountsOnlyTheWaitForTheRelay(t *testing.T) {
	t.Parallel()
	const timeout = 5 * time.Second
	for _, c := range []struct {
		name              string
		timeout           time.Duration
		derivation, delay time.Duration
		lateCall          string
		wantLink          bool
		wantTime          time.Duration
	}{
		{name: "slow machine", timeout: timeout, derivation: time.Minute, wantLink: true, wantTime: 2 * time.Minute},
		{name: "slow relay", timeout: timeout, lateCall: callOffers, delay: 4 * time.Second, wantLink: true, wantTime: 4 * time.Second},
		{name: "no timeout", lateCall: callOffers, delay: 6 * time.Second, wantLink: true, wantTime: 6 * time.Second},
		{name: "no response to info", timeout: timeout, lateCall: callInfo, delay: time.Hour, wantTime: timeout},
		{name: "no response to the offer", timeout: timeout, lateCall: callOffers, delay: time.Hour, wantTime: timeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{t: t, clock: testkit.NewClock(t0), noSockets: true}
				w.relay = newTestRelay(w, openLimits())
				w.relay.url = "http://relay.example"
				home := w.host("home")
				home.opts.Transport = &lateRelay{meteredLink{relay: w.relay, requests: map[string]int{}}, c.lateCall, c.delay}
				home.reopen()
				token := testkit.Must(home.NewPairToken(t.Context(), TokenLife))
				home.pairingKey = func(token string) [32]byte {
					time.Sleep(c.derivation)
					return w.pairingKey(token)
				}

				start := time.Now()
				_, err := home.NewPairLink(t.Context(), LinkOptions{Life: LinkLife, Token: token, RelayTimeout: c.timeout})
				testkit.Equal(t, "time", time.Since(start), c.wantTime)
				testkit.Equal(t, fmt.Sprintf("a link was created (error: %v)", err), err == nil, c.wantLink)
				links, tokens, err := home.CancelPairing(t.Context())
				testkit.NoError(t, err)
				testkit.Equal(t, "a link was stored", links == 1, c.wantLink)
				testkit.Equal(t, "tokens", tokens, 1)
			})
		})
	}
}

func TestHostileRelayCannotSubstituteAKey(t *testing.T) {
	w := newWorld(t)
	home, work, mallory := w.host("home"), w.host("work"), w.host("mallory")
	proxy := w.newProxy()
	substitute := func(old, new string) {
		proxy.setHooks(nil, func(c *proxiedCall) {
			if strings.Contains(c.call, "pairing") {
				c.response = bytes.ReplaceAll(c.response, []byte(old), []byte(new))
			}
		})
	}
	link := home.link()
	work.useLink(link)
	for _, lie := range [][2]string{{work.Key().String(), mallory.Key().String()}, {`"work"`, `"mallory"`}} {
		substitute(lie[0], lie[1])
		home.tick()
		home.wantPeers()
		hasCheck(t, home.doctor(), LevelWarn, "pairing", "not made with the link")
	}
	proxy.clearHooks()
	home.tick()
	// Neither a forged refusal nor a missing reply ends the pairing.
	for _, lie := range [][2]string{{wire.PairAccepted, wire.PairTaken}, {work.Key().String(), mallory.Key().String()}, {`"reply"`, `"other"`}} {
		substitute(lie[0], lie[1])
		work.tick()
		work.wantPeers(home)
	}
	w.clock.Advance(LinkLife + wire.PairSlotRetention + time.Second)
	work.tick()
	testkit.Contains(t, "alert", work.alertText("owner"), "no reply")
	wantMailBothWays(home, work)

	key := home.pairingKey(link.Host.Token())
	for _, secret := range []string{link.Host.Token(), string(testkit.Must(hex.DecodeString(link.Host.Token()))), string(key[:]), hex.EncodeToString(key[:])} {
		testkit.Equal(t, "the relay saw the secret", containsPlaintext(proxy.seen.Bytes(), secret), false)
	}
}

func TestHostileRelayCannotReplayAJoinOrReuseALink(t *testing.T) {
	w := newWorld(t)
	home, work, second := w.host("home"), w.host("work"), w.host("second")
	link, unused := home.link(), home.link()
	key := home.pairLinkOf(link.Host).LinkKey
	requests := []wire.PairRequest{key.Request("work", work.Key()), key.Request("second", second.Key())}
	proxy := w.newProxy()
	proxy.setHooks(nil, func(c *proxiedCall) {
		switch c.call {
		case callRequests: // admit every host that has the link
			c.status, c.response = http.StatusOK, []byte("{}")
		case callOffers: // offer both requests for both links, again and again
			var slots []wire.PairSlot
			for _, q := range requests {
				slots = append(slots, wire.PairSlot{ID: key.SlotID(), Request: q}, wire.PairSlot{ID: home.pairLinkOf(unused.Host).SlotID(), Request: q})
			}
			c.response = testkit.Must(wire.Marshal(map[string][]wire.PairSlot{"slots": slots}))
		}
	})
	work.useLink(link)
	second.useLink(link)
	home.tick()
	home.wantPeers(work)
	testkit.Must(home.Remove(t.Context(), "work"))
	home.reopen()
	runRounds(home)
	home.wantPeers()

	proxy.clearHooks()
	runRounds(home, second)
	second.wantPeers()
	testkit.Contains(t, "alert", second.alertText("owner"), "another host has used")
}

// Whatever happens between creating a link and the reply, the hosts end up paired with each
// other under their current keys, and a later holder of the link does not.
func TestPairingSurvivesGeneratedFaults(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			storetest.SkipUnlessQuick(t, seed < 3)
			w, random := newWorld(t), rand.New(rand.NewPCG(seed, 37))
			home, work := w.host("home"), w.host("work")
			restore := w.relay.snapshot()
			link, joined := home.link(), false
			for range 14 {
				w.clock.Advance(time.Duration(1+random.IntN(3600)) * time.Second)
				h := []*testHost{home, work}[random.IntN(2)]
				switch random.IntN(9) {
				case 0:
					testkit.Must(h.RotateKey(t.Context()))
				case 1:
					w.relay.wipe()
				case 2:
					restore()
					w.relay.newEpoch()
					restore = w.relay.snapshot()
				case 3:
					h.reopen()
				case 4:
					w.relay.on("POST", []string{"/v2/relay/pairing/offers", "/v2/relay/pairing/requests"}[random.IntN(2)], responseLost)
					h.tick()
					w.relay.intercept(nil)
				case 5, 6:
					_, err := work.JoinLink(t.Context(), link)
					joined = joined || err == nil
				default:
					h.tick()
				}
			}
			if runRounds(home, work); !joined {
				work.useLink(link)
			}
			runRounds(home, work)
			home.wantPeers(work)
			work.wantPeers(home)
			wantMailBothWays(home, work)
			testkit.Equal(t, "warnings", len(checksOf(work.doctor(), LevelWarn, "pairing")), 0)
			w.host("late").wantJoinError(link, ErrLinkRefused, "another host has used")
		})
	}
}
