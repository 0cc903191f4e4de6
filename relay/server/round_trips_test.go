package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// storeAge is what a store has accumulated. The store finds a host's keys in another way from 16 rotations on.
type storeAge struct{ rotations, peers int }

var storeAges = []storeAge{{0, 1}, {12, 5}, {20, 10}}

// Every case has one limit for all ages. It is the most that any age takes, so a round trip for each
// rotation, peer or item exceeds it.
//
//test:slow
func TestRoundTripsOfEveryRoute(t *testing.T) {
	t.Parallel()
	for _, route := range server.Routes() {
		if !slices.ContainsFunc(tripCases, func(c tripCase) bool { return c.route == route }) {
			t.Errorf("%s has no case in tripCases", route)
		}
	}
	for _, age := range storeAges {
		for _, accounts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d rotations, %d peers, accounts %t", age.rotations, age.peers, accounts), func(t *testing.T) {
				t.Parallel()
				g := newAgedGroup(t, age, accounts)
				for _, c := range tripCases {
					if n := g.roundTrips(c); n > c.limit {
						t.Errorf("%s %s: got %d round trips; want at most %d", c.route, c.name, n, c.limit)
					}
				}
			})
		}
	}
}

// agedHost is a host with its former keys and its chain, oldest first.
type agedHost struct {
	*wiretest.Host
	former []*wiretest.Host
	chain  []json.RawMessage
}

func (h *agedHost) firstKey() wire.PublicKey { return append(h.former, h.Host)[0].Pub() }

// rotate gives h a new key, and returns the record.
func (h *agedHost) rotate(at time.Time) json.RawMessage {
	next := wiretest.NewHost(h.Name)
	record := wire.MakeRotation(h.Key, next.Key, h.Name, next.Enc.Public(), at)
	h.Host, h.former, h.chain = next, append(h.former, h.Host), append(h.chain, record)
	return record
}

// agedGroup is a group of hosts on one replica, and a second replica whose round trips are counted.
type agedGroup struct {
	*rig
	storeAge
	counted  *pgtest.CountingStore
	accounts bool

	self      *agedHost
	others    []*agedHost
	newcomers []*agedHost // they rotated before they enrolled
	sent      []m         // by self, before all rotations
}

func newAgedGroup(t *testing.T, age storeAge, accounts bool) *agedGroup {
	g := &agedGroup{rig: newReplicaRig(t), storeAge: age, accounts: accounts}
	g.Limits.PushesPerMinute, g.Limits.EnrolPerMinute, g.Limits.AccountHosts = 1e6, 1e6, 1000
	if accounts {
		g.Authority, g.Observers = stubIssuer{}, []relay.Observer{embedded.Producer{}}
	}
	o := postgres.Options{URL: pgtest.URL(t), Key: g.Key.Public()}
	g.startOn(pgtest.Open(t, o))
	g.counted = pgtest.OpenCounting(t, o)

	g.self = g.join("self", 0)
	for i := range age.peers {
		peer := g.join(fmt.Sprint("peer", i), 0)
		g.others, g.sent = append(g.others, peer), append(g.sent, mail(g.self.Host, peer.Host))
		g.newcomers = append(g.newcomers, g.join(fmt.Sprint("newcomer", i), 1+age.rotations))
		g.mustPush(g.self.Host, g.sent[i])
		g.mustPush(peer.Host, mail(peer.Host, g.self.Host))
	}
	for _, h := range append(g.others, g.self) {
		for range age.rotations {
			g.call(nil, "POST", "/v2/relay/rotate", m{"rotation": h.rotate(g.Clock.Now())}).wantStatus(200)
		}
	}
	for _, h := range append(g.others, g.self) {
		g.call(h.Host, "POST", "/v2/relay/senders", g.senderList(h)).wantStatus(200)
	}
	_, _, err := g.Relay.SetMove(t.Context(), "https://relay.example", relay.Action{Actor: "test", Reason: "test"})
	testkit.NoError(t, err)
	return g
}

// join enrols a new host that has already rotated its key.
func (g *agedGroup) join(name string, rotations int) *agedHost {
	h := &agedHost{Host: wiretest.NewHost(name)}
	for range rotations {
		h.rotate(g.Clock.Now())
	}
	g.call(nil, "POST", "/v1/relay/enrol", g.enrolment(h.Host)).wantStatus(200)
	return h
}

func (g *agedGroup) enrolment(h *wiretest.Host) m {
	body := enrolBody(h, g.challenge(h))
	if g.accounts {
		body["proof"] = g.Clock.Now().Add(time.Hour).UnixMilli()
	}
	return body
}

func (g *agedGroup) senderList(h *agedHost) m {
	keys := append(keysOf(g.others, (*agedHost).Pub), g.self.Pub())
	list, sig := wire.MakeSenderList(h.Key, keys, g.Clock.Now())
	return m{"list": json.RawMessage(list), "sig": sig}
}

func keysOf(hosts []*agedHost, key func(*agedHost) wire.PublicKey) (keys []wire.PublicKey) {
	for _, h := range hosts {
		keys = append(keys, key(h))
	}
	return keys
}

// lookUp returns a lookup of keys, and of the recent former keys of hosts.
func lookUp(keys []wire.PublicKey, hosts []*agedHost) m {
	former := []wire.PublicKey{}
	for _, h := range hosts {
		for _, old := range h.former[max(0, len(h.former)-16):] {
			former = append(former, old.Pub())
		}
	}
	return m{"keys": keys, "former": former[:min(len(former), relay.MaxFormerKeys)]}
}

// resent returns the items that self sent first, addressed to the current keys of their targets.
func (g *agedGroup) resent(redeliver bool) m {
	for i, it := range g.sent {
		it["targets"].([]m)[0]["host_pubkey"], it["redeliver"] = g.others[i].Pub(), redeliver
	}
	return m{"items": g.sent}
}

func (g *agedGroup) ackAll(h *agedHost) m {
	page := g.call(h.Host, "GET", "/v2/relay/items?after=0", nil).page()
	return m{"epoch": page.Epoch, "through": page.HeadSeq, "cursor": page.HeadSeq}
}

// link returns self's i-th pairing link, which it made before its rotations.
func (g *agedGroup) link(i int) wire.LinkKey {
	return wire.LinkKey{Key: [32]byte{byte(i)}, Host: g.self.Name, HostKey: g.self.firstKey()}
}

func (g *agedGroup) offers(life time.Duration) m {
	var slots []wire.PairSlot
	for i := range g.peers {
		slots = append(slots, wire.PairSlot{ID: g.link(i).SlotID(), Expires: g.Clock.Now().Add(life).UnixMilli()})
	}
	return m{"slots": slots}
}

func (g *agedGroup) pairingRequest(i int) m {
	h := g.newcomers[i]
	return m{"inviter": g.self.firstKey(), "id": g.link(i).SlotID(), "request": g.link(i).Request(h.Name, h.Pub())}
}

// roundTrips sends a case's request to a replica with empty caches.
func (g *agedGroup) roundTrips(c tripCase) int64 {
	g.t.Helper()
	g.Clock.Advance(time.Second)
	method, target, _ := strings.Cut(c.route, " ")
	from, body := c.prepare(g)
	if query, ok := body.(string); ok {
		target, body = target+"?"+query, nil
	}
	q := g.request(from, method, target, body)
	q.Header.Set("User-Agent", "agentmbx")
	if c.name == "of a 0.5.x host" {
		q.Header.Del("User-Agent")
	}
	// This write empties the caches of the other store. /readyz compares the heartbeat with the
	// database's clock, which has not stopped with the rig's.
	testkit.NoError(g.t, g.Options.Store.Update(g.t.Context(), func(tx store.Tx) error { return tx.SetHeartbeat(time.Now()) }))
	o := g.Options
	var tick atomic.Int64
	o.Store = g.counted
	o.Now = func() time.Time { // as in production, no two queries share a time by chance
		return g.Clock.Now().Add(time.Duration(tick.Add(1)-1) * time.Millisecond)
	}
	patient := server.Timeouts{Ready: testkit.Timeout} // a check that timed out would count for the next case
	cold := &rig{t: g.t, direct: true, server: server.New(server.Options{Relay: relay.Detached(o).Relay, Now: g.Clock.Now, Times: patient})}
	var p *reply
	n := g.counted.RoundTrips(func() { p = cold.do(q) })
	switch {
	case c.route == "POST /v2/relay/deny" && !g.accounts:
		p.wantStatus(http.StatusUnauthorized) // as for an unknown path
	case c.route == "POST /v2/relay/pairing/invite" && g.accounts:
		p.wantStatus(http.StatusForbidden)
	case c.want == wire.ReasonRotationApplied:
		p.wantStatus(http.StatusNotFound)
	default:
		p.wantStatus(http.StatusOK)
	}
	if body := string(p.body); !strings.Contains(body, c.want) || strings.Contains(body, "rejected:") {
		g.t.Errorf("%s %s: got %.300s; want %s and no rejection", c.route, c.name, body, c.want)
	}
	g.t.Logf("%3d %s %s", n, c.route, c.name)
	return n
}

// tripCase is a request and the most round trips that it may take. The cases run in order.
type tripCase struct {
	route, name string
	limit       int64
	want        string // a part of the response
	// prepare returns the signer, or nil, and the body or else the query string.
	prepare func(g *agedGroup) (from *wiretest.Host, body any)
}

func unsigned(*agedGroup) (*wiretest.Host, any) { return nil, nil }

func bySelf(body func(g *agedGroup) any) func(*agedGroup) (*wiretest.Host, any) {
	return func(g *agedGroup) (*wiretest.Host, any) { return g.self.Host, body(g) }
}

func withQuery(query string) func(*agedGroup) (*wiretest.Host, any) {
	return bySelf(func(*agedGroup) any { return query })
}

var tripCases = []tripCase{
	{"GET /healthz", "", 0, "", unsigned},
	{"HEAD /healthz", "", 0, "", unsigned},
	{"GET /readyz", "", 10, "", unsigned},
	{"HEAD /readyz", "", 2, "", unsigned},
	{"GET /v2/relay/move", "", 1, "", withQuery("nonce=n")},

	{"POST /v1/relay/challenge", "", 7, "", func(g *agedGroup) (*wiretest.Host, any) {
		return nil, m{"host": g.self.Name, "pubkey": g.self.Pub()}
	}},
	{"POST /v1/relay/enrol", "again", 16, "", func(g *agedGroup) (*wiretest.Host, any) { return nil, g.enrolment(g.self.Host) }},
	{"POST /v1/relay/enrol", "of a new host", 26, "", func(g *agedGroup) (*wiretest.Host, any) {
		return nil, g.enrolment(wiretest.NewHost("new"))
	}},
	{"POST /v2/relay/senders", "", 6, "", bySelf(func(g *agedGroup) any { return g.senderList(g.self) })},
	{"POST /v2/relay/enc-key", "", 5, "", bySelf(func(g *agedGroup) any {
		ad, sig := wire.MakeEncAd(g.self.Key, g.self.Name, g.self.Enc.Public(), g.Clock.Now(), g.Clock.Now().Add(time.Hour))
		return m{"ad": json.RawMessage(ad), "sig": sig}
	})},
	{"POST /v1/relay/enc-key", "", 5, "", bySelf(func(g *agedGroup) any {
		enc := g.self.Enc.Public()
		return m{"enc_pub": enc.String(), "sig": g.self.Key.Sign(wire.EncKeyV1Payload(g.self.Name, enc))}
	})},
	{"GET /v2/relay/enc-key", "", 4, "ad_sig", withQuery("host=self")},
	{"GET /v1/relay/enc-key", "", 4, "enc_pub", withQuery("host=self")},
	{"GET /v2/relay/info", "unsigned", 1, "epoch", unsigned},
	{"GET /v2/relay/info", "", 4, "head_seq", withQuery("")},
	{"GET /v2/relay/info", "of a 0.5.x host", 5, "head_seq", withQuery("")},

	{"POST /v2/relay/items", "for each peer", 7, "accepted", bySelf(func(g *agedGroup) any {
		var items []m
		for _, peer := range g.others {
			items = append(items, mail(g.self.Host, peer.Host), mail(g.self.Host, peer.Host))
		}
		return m{"items": items}
	})},
	{"POST /v2/relay/items", "for all peers", 7, "accepted", bySelf(func(g *agedGroup) any {
		id, w := g.self.Envelope(g.others[0].Host, "hello", "hello")
		var peers []*wiretest.Host
		for _, peer := range g.others {
			peers = append(peers, peer.Host)
		}
		return m{"items": []m{item(wire.KindEnvelope, id, w, peers...)}}
	})},
	{"POST /v2/relay/items", "with receipts of the last key", 8, "accepted", bySelf(func(g *agedGroup) any {
		signer := append([]*wiretest.Host{g.self.Host}, g.self.former...)[len(g.self.former)]
		var items []m
		for i, peer := range g.others {
			id, w := signer.Receipt(g.sent[i]["item_id"].(string), "delivered", 1)
			items = append(items, item(wire.KindReceipt, id, w, peer.Host))
		}
		return m{"items": items}
	})},
	{"POST /v2/relay/items", "again", 6, "duplicate", bySelf(func(g *agedGroup) any { return g.resent(false) })},
	{"POST /v2/relay/items", "to redeliver", 8, "accepted", bySelf(func(g *agedGroup) any {
		for _, peer := range g.others {
			g.call(peer.Host, "POST", "/v2/relay/ack", g.ackAll(peer)).wantStatus(200)
		}
		return g.resent(true)
	})},
	{"POST /v1/relay/messages", "", 8, "stored", bySelf(func(g *agedGroup) any {
		var envelopes []json.RawMessage
		for _, peer := range g.others {
			_, w := g.self.Envelope(peer.Host, "hello", "hello")
			envelopes = append(envelopes, w)
		}
		return m{"envelopes": envelopes}
	})},
	{"GET /v2/relay/items", "", 3, "wire_b64", withQuery("after=0")},
	{"GET /v1/relay/messages", "", 3, "envelope", withQuery("after=0")},

	{"POST /v2/relay/pairing/invite", "", 4, "", bySelf(func(*agedGroup) any { return m{"id": "0123456789ab"} })},
	{"POST /v2/relay/pairing/offers", "", 13, "", bySelf(func(g *agedGroup) any { return g.offers(time.Hour) })},
	{"POST /v2/relay/pairing/requests", "", 23, "", func(g *agedGroup) (*wiretest.Host, any) {
		for i := 1; i < g.peers; i++ {
			g.call(g.newcomers[i].Host, "POST", "/v2/relay/pairing/requests", g.pairingRequest(i)).wantStatus(200)
		}
		return g.newcomers[0].Host, g.pairingRequest(0)
	}},
	{"POST /v2/relay/pairing/offers", "with requests", 20, "newcomer0", bySelf(func(g *agedGroup) any { return g.offers(2 * time.Hour) })},

	{"POST /v2/relay/rotate", "with queued mail", 75, "", func(g *agedGroup) (*wiretest.Host, any) {
		return nil, m{"rotation": g.self.rotate(g.Clock.Now())}
	}},
	{"POST /v2/relay/rotate", "again", 3, wire.ReasonRotationApplied, func(g *agedGroup) (*wiretest.Host, any) {
		return nil, m{"rotation": g.self.chain[0]}
	}},
	{"POST /v2/relay/ack", "", 7, "", bySelf(func(g *agedGroup) any { return g.ackAll(g.self) })},
	{"POST /v1/relay/ack", "", 7, "", func(g *agedGroup) (*wiretest.Host, any) { return g.others[0].Host, g.ackAll(g.others[0]) }},
	{"GET /v2/relay/items", "of an empty queue", 3, `"items":[]`, withQuery("after=0")},

	{"POST /v2/relay/rotations", "that are recorded", 4, "", bySelf(func(g *agedGroup) any { return m{"rotations": g.self.chain} })},
	{"POST /v2/relay/rotations", "that are new", 14, "", func(g *agedGroup) (*wiretest.Host, any) {
		for _, h := range g.newcomers[1:] {
			g.call(h.Host, "POST", "/v2/relay/rotations", m{"rotations": h.chain}).wantStatus(200)
		}
		return g.newcomers[0].Host, m{"rotations": g.newcomers[0].chain}
	}},
	{"POST /v2/relay/rotations", "that are published", 4, "", func(g *agedGroup) (*wiretest.Host, any) {
		return g.newcomers[0].Host, m{"rotations": g.newcomers[0].chain}
	}},
	{"POST /v2/relay/rotations/lookup", "of current keys", 3, `[],"more":false}`, bySelf(func(g *agedGroup) any {
		return lookUp(keysOf(g.others, (*agedHost).Pub), g.others)
	})},
	{"POST /v2/relay/rotations/lookup", "that watches", 6, "peers_tag", bySelf(func(g *agedGroup) any {
		body := lookUp(keysOf(g.others, (*agedHost).Pub), g.others)
		body["watch"] = true
		return body
	})},
	{"POST /v2/relay/rotations/lookup", "of former keys only", 3, `[],"more":false}`, bySelf(func(g *agedGroup) any {
		return lookUp([]wire.PublicKey{}, slices.Concat(g.newcomers[:1], g.others))
	})},
	{"POST /v2/relay/rotations/lookup", "of recorded chains", 6, "new_sig", bySelf(func(g *agedGroup) any {
		return lookUp(keysOf(append(g.others, g.self), (*agedHost).firstKey), nil)
	})},
	{"POST /v2/relay/rotations/lookup", "of published chains", 6, "new_sig", bySelf(func(g *agedGroup) any {
		return lookUp(keysOf(g.newcomers, (*agedHost).firstKey), nil)
	})},

	{"POST /v2/relay/deny", "", 26, "", func(g *agedGroup) (*wiretest.Host, any) {
		entry := relay.DenyEntry{HostFP: g.others[0].Pub().Fingerprint(), Until: g.Clock.Now().Add(time.Hour)}
		return nil, m{"token": denyList("list", g.Clock.Now(), entry)}
	}},
	{"POST /v2/relay/rotations/lookup", "of revoked hosts", 7, "revoked", bySelf(func(g *agedGroup) any {
		for _, peer := range g.others {
			testkit.Must(g.Relay.RevokeHost(g.t.Context(), peer.Pub(), relay.Action{Actor: "test", Reason: "test"}))
		}
		return lookUp(keysOf(g.others, (*agedHost).Pub), g.others)
	})},
	{"POST /v2/relay/challenge", "", 4, "challenge", bySelf(func(*agedGroup) any { return m{} })},
	{"POST /v2/relay/leave", "", 25, "", bySelf(func(g *agedGroup) any {
		return g.call(g.self.Host, "POST", "/v2/relay/challenge", m{}).wantStatus(200).json()
	})},
}
