package host

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// threeWaiting queues three messages for beta at the relay.
func threeWaiting(w *world) (alpha, beta *testHost, msgs []string) {
	w.t.Helper()
	alpha, beta, msgs = twoOverRelay(w, "one", "two", "three")
	testkit.Equal(w.t, "accepted", alpha.relayPassOnly().Accepted, 3)
	return alpha, beta, msgs
}

// The host processes no part of an inconsistent page, because it might otherwise skip an
// item permanently.
func TestPagesThatContradictThemselves(t *testing.T) {
	for name, lie := range map[string]func(p *servedPage){
		"reordered":                 func(p *servedPage) { p.Items[0], p.Items[1] = p.Items[1], p.Items[0] },
		"backwards":                 func(p *servedPage) { slices.Reverse(p.Items); p.Last = p.Items[2].Seq },
		"an item twice":             func(p *servedPage) { p.Items = slices.Insert(p.Items, 1, p.Items[0]) },
		"one seq twice":             func(p *servedPage) { p.Items[1].Seq = p.Items[0].Seq },
		"cut, with its old end":     func(p *servedPage) { p.Items = p.Items[:1] },
		"emptied, with its old end": func(p *servedPage) { p.Items = p.Items[:0] },
		"an end too low":            func(p *servedPage) { p.Last-- },
		"an end too high":           func(p *servedPage) { p.Last += 100 },
		"last_seq of zero":          func(p *servedPage) { p.Last = 0 },
		"items before the position": func(p *servedPage) { p.Items[0].Seq = 0 },
		"a negative seq":            func(p *servedPage) { p.Items[0].Seq = -3 },
		"a head below its items":    func(p *servedPage) { p.Head = 1 },
		"a negative head":           func(p *servedPage) { p.Head = -1 },
		"empty with more":           func(p *servedPage) { p.Items, p.Last, p.More = []servedItem{}, 0, true },
		"beyond exact numbers":      func(p *servedPage) { p.Items[len(p.Items)-1].Seq, p.Last, p.Head = 1<<60, 1<<60, 1<<60 },
		"no epoch":                  func(p *servedPage) { p.Epoch = "" },
		"items of null":             func(p *servedPage) { p.Items = nil },
		"more than was asked for": func(p *servedPage) {
			for p.Head = 3; len(p.Items) <= 500; p.Head++ {
				it := p.Items[0]
				it.Seq = p.Head + 1
				p.Items = append(p.Items, it)
			}
			p.Last = p.Head
		},
	} {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "reordered", "an end too high", "a head below its items", "empty with more")
			w := newWorld(t)
			alpha, beta, msgs := threeWaiting(w)
			relay := w.newProxy()
			relay.setHooks(nil, tamperOn(callPull, func(c *proxiedCall) { c.editPage(lie) }))
			for range 3 {
				r := beta.tick().Relay
				testkit.Equal(t, "state", r.State, hostdb.RelayBadResponse)
				testkit.Equal(t, "received", r.Received+r.Duplicates+r.Quarantined, 0)
				w.clock.Advance(time.Minute)
			}
			testkit.Equal(t, "position", beta.relayRow().Position, int64(0))
			testkit.Equal(t, "acks", relay.count(callAck), 0)
			testkit.Equal(t, "quarantine", beta.count("quarantine"), 0)
			testkit.Equal(t, "inbox", beta.inbox(), 0)
			testkit.Equal(t, "still at the relay", w.relay.queued(beta), 3)
			wantNotLost(alpha, beta, msgs...)
			relay.clearHooks()
			wantArriveOnce(alpha, beta, msgs...)
			relay.sawNoBody()
		})
	}
}

// False pages that are indistinguishable from honest ones may delay mail, but never lose it.
func TestMisleadingPages(t *testing.T) {
	for name, lie := range map[string]func(after int64, p *servedPage){
		"the last item kept back":           func(_ int64, p *servedPage) { p.Items = p.Items[:len(p.Items)-1]; fixPage(p) },
		"kept back, and more":               func(_ int64, p *servedPage) { p.Items = p.Items[:1]; fixPage(p); p.More = true },
		"a head far above":                  func(_ int64, p *servedPage) { p.Head += 1 << 40 },
		"a huge jump in seq":                func(_ int64, p *servedPage) { p.Items[2].Seq += 1 << 40; fixPage(p); p.Head = p.Last },
		"nothing at all":                    func(after int64, p *servedPage) { p.Items, p.Last, p.More = []servedItem{}, after, false },
		"an empty page with a head of zero": func(after int64, p *servedPage) { p.Items, p.Last, p.Head, p.More = []servedItem{}, after, 0, false },
		"other names": func(_ int64, p *servedPage) {
			for i := range p.Items {
				p.Items[i].ID, p.Items[i].Sender = "\x1b[2Jnobody", strings.Repeat("k", 5000)
			}
		},
		"an overlap": func(after int64, p *servedPage) { // repeats the first item with the next sequence number
			if after < 10 {
				it := p.Items[0]
				it.Seq = p.Last + 1
				p.Items, p.Head = append(p.Items, it), p.Head+1
				fixPage(p)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "the last item kept back", "an overlap")
			w := newWorld(t)
			alpha, beta, msgs := threeWaiting(w)
			relay := w.newProxy()
			relay.setHooks(nil, tamperOn(callPull, func(c *proxiedCall) {
				c.editPage(func(p *servedPage) {
					if len(p.Items) > 0 {
						lie(after(c), p)
					}
				})
			}))
			for range 5 {
				wantStateIn(t, "state", beta.tick().Relay.State)
				alpha.tick()
				wantNotLost(alpha, beta, msgs...)
				w.clock.Advance(time.Minute)
			}
			relay.clearHooks()
			wantArriveOnce(alpha, beta, msgs...)
			testkit.Equal(t, "quarantine", beta.count("quarantine"), 0)
			relay.sawNoBody()
		})
	}
}

// fixPage sets p.Last to the sequence number of the last item, or to 0 if there is none.
func fixPage(p *servedPage) {
	p.Last = 0
	if n := len(p.Items); n > 0 {
		p.Last = p.Items[n-1].Seq
	}
}

// A queue head below the host's position means that the relay has lost data. A relay that
// always reports such a head must cause only a few requests per tick.
func TestHeadsThatGoUpAndDown(t *testing.T) {
	for name, lie := range map[string]func(c *proxiedCall){
		"in the info": tamperOn(callInfo, func(c *proxiedCall) {
			c.editJSON(func(m map[string]any) {
				if you, is := m["you"].(map[string]any); is {
					you["head_seq"] = 0
				}
			})
		}),
		"in the page": tamperOn(callPull, func(c *proxiedCall) {
			c.editPage(func(p *servedPage) {
				if after(c) > 0 {
					p.Items, p.Last, p.Head, p.More = []servedItem{}, after(c), 0, false
				}
			})
		}),
		"in the page, after all of it again": tamperOn(callPull, func(c *proxiedCall) {
			c.editPage(func(p *servedPage) {
				if p.More = len(p.Items) > 0; !p.More && after(c) > 0 {
					p.Last, p.Head = after(c), 0
				}
			})
		}),
		"for the ack": func(c *proxiedCall) {
			if c.call == callAck {
				c.status, c.response = http.StatusBadRequest, []byte(`{"error":"beyond the head","code":"BAD_ACK","epoch":"x","head_seq":0}`)
			}
		},
		"for the ack, with all of it again and more": tamperOn(callPull, func(c *proxiedCall) {
			c.editPage(func(p *servedPage) { p.More = len(p.Items) > 0 })
		}),
		"for the ack, another epoch each time": func(c *proxiedCall) {
			if c.call == callAck {
				c.status, c.response = http.StatusConflict, fmt.Appendf(nil, `{"error":"not the epoch","code":"EPOCH","epoch":"%x","head_seq":0}`, c.in.Header.Get("x-mbx-sig")[:8])
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			quickCases(t, name, "in the page", "for the ack")
			w := newWorld(t)
			alpha, beta, msgs := threeWaiting(w)
			reply := beta.send(alpha, "back")
			beta.lanFailedTwice()
			beta.relayPassOnly()
			relay := w.newProxy()
			relay.setHooks(func(c *proxiedCall) bool {
				switch {
				case c.call != callAck || !strings.Contains(name, "again"):
					return false
				case strings.HasPrefix(name, "for the ack"):
					c.status, c.response = http.StatusBadRequest, []byte(`{"error":"beyond the head","code":"BAD_ACK"}`)
				default: // report success but keep the items
					return ackAll(c)
				}
				return true
			}, lie)
			for range 8 {
				before := relay.count("")
				alpha.tick()
				beta.tick()
				if calls := relay.count("") - before; calls > 30 {
					t.Errorf("got %d calls in a tick of two hosts; want a few", calls)
				}
				wantNotLost(alpha, beta, msgs...)
				wantNotLost(beta, alpha, reply)
				w.clock.Advance(time.Minute)
			}
			testkit.Equal(t, "inbox meanwhile", beta.inbox(), 3)
			relay.clearHooks()
			settle(alpha, beta)
			testkit.Equal(t, "back", alpha.copiesOf(reply), 1)
			wantArriveOnce(alpha, beta, msgs...)
			relay.sawNoBody()
		})
	}
}

// ackAll reports success for every ack without passing it to the relay.
func ackAll(c *proxiedCall) bool {
	if c.call != callAck {
		return false
	}
	c.status, c.response = http.StatusOK, []byte(`{"acked_through":0,"deleted":0,"head_seq":0}`)
	return true
}

// The relay repeats the same items with rising sequence numbers and always claims to have
// more. Each tick must still end, and each message is stored once.
func TestMoreForEver(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha, beta, msgs := threeWaiting(w)
	relay := w.newProxy()
	var items []servedItem
	relay.setHooks(ackAll, tamperOn(callPull, func(c *proxiedCall) {
		c.editPage(func(p *servedPage) {
			relay.mu.Lock()
			defer relay.mu.Unlock()
			if items == nil {
				items = slices.Clone(p.Items)
			}
			p.Items = nil
			for i := range 20 {
				it := items[i%len(items)]
				it.Seq = after(c) + int64(i) + 1
				p.Items = append(p.Items, it)
			}
			fixPage(p)
			p.Head, p.More = p.Last+1000, true
		})
	}))
	testkit.Equal(t, "received", beta.tick().Relay.Received, 3)
	for range 3 {
		before := relay.count(callPull)
		r := beta.tick()
		testkit.Equal(t, "pages in a tick", relay.count(callPull)-before, maxPages)
		testkit.Equal(t, "received again", r.Relay.Received, 0)
		testkit.Equal(t, "counts as progress", r.madeProgress() && r.Relay.ReceiptsSent == 0, false)
	}
	testkit.Equal(t, "inbox", beta.inbox(), 3)
	relay.clearHooks()
	wantArriveOnce(alpha, beta, msgs...)
	relay.sawNoBody()
}

// The host quarantines items that it cannot accept, up to a limit. It then stops receiving
// until the operator intervenes, and loses no mail.
func TestQuarantineFlood(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha, beta, msgs := threeWaiting(w)
	relay := w.newProxy()
	relay.setHooks(ackAll, func(c *proxiedCall) {
		switch c.call {
		case callInfo:
			c.editJSON(func(m map[string]any) {
				if you, is := m["you"].(map[string]any); is {
					you["head_seq"], you["acked_through"] = 1_000_000, beta.relayRow().Acked
				}
			})
		case callPull:
			c.editPage(func(p *servedPage) {
				p.Items = nil
				for i := range int64(500) {
					p.Items = append(p.Items, forgedItem(after(c)+i+1, "flood", fmt.Sprint("junk", after(c)+i), beta.Key(), []byte("junk")))
				}
				fixPage(p)
				p.Head, p.More = 1_000_000, true
			})
		}
	})
	testkit.Equal(t, "quarantined in a tick", beta.tick().Relay.Quarantined, maxQuarantine)
	position := beta.relayRow().Position
	for range 3 {
		before := relay.count(callPull)
		r := beta.tick().Relay
		testkit.Equal(t, "state", r.State, hostdb.RelayQuarantineFull)
		testkit.Equal(t, "quarantined", r.Quarantined, 0)
		testkit.Equal(t, "pulls", relay.count(callPull)-before, 0)
	}
	testkit.Equal(t, "position", beta.relayRow().Position, position)
	testkit.Equal(t, "kept", beta.count("quarantine"), maxQuarantine)
	reply := beta.send(alpha, "sending goes on")
	beta.lanFailedTwice()
	testkit.Equal(t, "accepted while it is full", beta.tick().Relay.Accepted, 1)

	relay.clearHooks()
	testkit.Equal(t, "state", beta.tick().Relay.State, hostdb.RelayQuarantineFull)
	first := beta.queryValue[int64]("SELECT min(id) FROM quarantine")
	testkit.NoError(t, beta.DiscardQuarantined(context.Background(), first))
	testkit.Equal(t, "audited", beta.auditCount("quarantine.discarded"), 1)
	settle(alpha, beta)
	testkit.Equal(t, "back", alpha.copiesOf(reply), 1)
	wantArriveOnce(alpha, beta, msgs...)
	testkit.Equal(t, "state", beta.relayRow().State, hostdb.RelayOK)
	testkit.Equal(t, "the rest is kept", beta.count("quarantine"), maxQuarantine-1)
	relay.sawNoBody()
}

// Each invalid item is quarantined with a reason, while the mail around it is delivered.
// Retrying the item changes nothing.
func TestMalformedItems(t *testing.T) {
	w := newWorld(t)
	alpha, beta, msgs := twoOverRelay(w, "one", "two")
	testkit.Equal(t, "accepted", alpha.relayPassOnly().Accepted, 2)
	relay := w.newProxy()

	at := func(h *testHost) *wiretest.Host {
		return &wiretest.Host{Name: h.Name(), Key: h.self.Keyring().Key, Enc: h.self.Keyring().Enc}
	}
	a, b, mallory := at(alpha), at(beta), wiretest.NewHost("mallory")
	draft := func(edit func(e *wire.Envelope)) (string, []byte) {
		e := a.Draft(b, "crafted", "crafted")
		edit(&e)
		return a.Seal(e, b)
	}
	type item struct {
		kind, id, reason string
		raw              []byte
	}
	var items []item
	add := func(reason, kind string) func(id string, raw []byte) {
		return func(id string, raw []byte) { items = append(items, item{kind, id, reason, raw}) }
	}
	add("rejected:host not paired", "envelope")(mallory.Envelope(b, "hello", "hello"))
	add("rejected:host not paired", "envelope")(draft(func(e *wire.Envelope) { e.From = "builder@mallory" }))
	add("rejected:sender host mismatch", "envelope")(mallory.Seal(a.Draft(b, "forged", "forged"), b))
	add("rejected:sender host mismatch", "envelope")("x", testkit.Must(wire.Seal(a.Draft(b, "forged", "forged"), b.Enc.Public(), mallory.Key, "mallory")))
	add("rejected:bad signature", "envelope")("x", testkit.Must(wire.Seal(a.Draft(b, "forged", "forged"), b.Enc.Public(), mallory.Key, "alpha")))
	add("rejected:bad sender address", "envelope")(draft(func(e *wire.Envelope) { e.From = "Ev\x1b[2Jil@alpha" }))
	add("rejected:undecryptable body", "envelope")(a.Seal(a.Draft(b, "for another", "for another"), mallory))
	add("rejected:envelope body is not sealed", "envelope")(a.PlainEnvelope(b, "open", "open"))
	add("rejected:unknown item kind", "letter")(a.Envelope(b, "kind", "kind"))
	add("rejected:unknown item kind", "")(a.Envelope(b, "kind", "kind"))
	add("rejected:unknown item kind", "\x1b[2J"+strings.Repeat("k", 300))(a.Envelope(b, "kind", "kind"))
	add("rejected:unreadable item", "envelope")("empty", nil)
	add("rejected:", "envelope")("junk", []byte("junk \xff\x00"))
	add("rejected:", "envelope")("deep", []byte(strings.Repeat("[", 100_000)))
	add("rejected:invalid receipt", "receipt")("junk", []byte(`{"rec":{},"sig":""}`))
	add("rejected:host not paired", "receipt")(mallory.Receipt(msgs[0], "read", 1))
	add("rejected:unknown message", "receipt")(a.Receipt(msgs[0], "read", 1))
	add("rejected:bad signature", "receipt")("x", wire.MakeReceipt(mallory.Key, wire.Receipt{Msg: msgs[0], Recipient: "reviewer@alpha", State: "read", At: t0, Seq: 1}))
	add("rejected:bad expiry notice", "expired")(wire.MakeExpiryNotice(mallory.Key, msgs[0], alpha.Key(), t0, t0))
	add("rejected:bad expiry notice", "expired")("expired:other", second(wire.MakeExpiryNotice(w.relay.Key, msgs[0], alpha.Key(), t0, t0)))

	relay.setHooks(nil, tamperOn(callPull, func(c *proxiedCall) {
		if after(c) > 0 {
			return
		}
		c.editPage(func(p *servedPage) {
			real := p.Items
			p.Items = []servedItem{real[0]}
			for i, it := range items {
				p.Items = append(p.Items, forgedItem(int64(i)+10, it.kind, it.id, mallory.Pub(), it.raw))
			}
			noBase64 := forgedItem(900, "envelope", strings.Repeat("é", 5000), mallory.Pub(), nil)
			noBase64.Wire = "{not base64}"
			real[1].Seq = 1000
			p.Items = append(p.Items, noBase64, real[1])
			fixPage(p)
			p.Head = p.Last
		})
	}))
	r := beta.tick().Relay
	testkit.Equal(t, "state", r.State, hostdb.RelayOK)
	testkit.Equal(t, "received", r.Received, 2)
	testkit.Equal(t, "quarantined", r.Quarantined, len(items)+1)
	testkit.Equal(t, "inbox", beta.inbox(), 2)
	list := testkit.Must(beta.Quarantine(context.Background(), 0, 100))
	for i, it := range items {
		testkit.Contains(t, fmt.Sprintf("item %d", i), list[i].Reason, it.reason)
		testkit.Equal(t, fmt.Sprintf("item %d: bytes kept", i), list[i].Bytes, int64(len(it.raw)))
		if result := testkit.Must(beta.RetryQuarantined(context.Background(), list[i].ID)); !strings.HasPrefix(result, "rejected:") {
			t.Errorf("item %d: got %q when it was tried again; want it refused", i, result)
		}
	}
	testkit.Equal(t, "no base64", list[len(items)].Reason, "rejected:unreadable item")
	testkit.Must(beta.RetryQuarantined(context.Background(), list[len(items)].ID))
	testkit.Equal(t, "still there", beta.count("quarantine"), len(items)+1)

	relay.clearHooks() // the real head is below the position, so the host pulls from the start
	wantArriveOnce(alpha, beta, msgs...)
	testkit.Equal(t, "quarantine", beta.count("quarantine"), len(items)+1)
	relay.sawNoBody()
}

func second[A, B any](_ A, b B) B { return b }

// The host accepts a page up to the size that a relay may serve. It rejects a larger page
// entirely, and the queued mail waits.
func TestLargePages(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	alpha, beta, msgs := threeWaiting(w)
	junk := base64.StdEncoding.EncodeToString(make([]byte, 350<<10))
	page := func(items int64) {
		w.relay.on("GET", "/v2/relay/items", func(out http.ResponseWriter, in *http.Request, _ http.Handler) {
			if after(&proxiedCall{in: in}) != 0 {
				fmt.Fprintf(out, `{"epoch":%q,"head_seq":%s,"items":[],"last_seq":%[2]s,"more":false}`, w.relay.Epoch(), in.URL.Query().Get("after"))
				return
			}
			fmt.Fprintf(out, `{"epoch":%q,"head_seq":%d,"last_seq":%[2]d,"more":false,"items":[`, w.relay.Epoch(), items)
			for i := range items {
				sep := ","
				if i == 0 {
					sep = ""
				}
				_, err := fmt.Fprintf(out, `%s{"seq":%d,"kind":"envelope","item_id":"junk","sender_pubkey":"k","wire_b64":"%s"}`, sep, i+1, junk)
				if err != nil {
					return // the host has stopped reading
				}
			}
			fmt.Fprint(out, "]}")
		})
	}
	page(500)
	r := beta.tick().Relay
	testkit.Equal(t, "500 items of 350 KiB: state", r.State, hostdb.RelayBadResponse)
	testkit.Equal(t, "500 items of 350 KiB: taken", r.Received+r.Quarantined, 0)
	page(10)
	r = beta.tick().Relay
	testkit.Equal(t, "10 items of 350 KiB: quarantined", r.Quarantined, 10)
	w.relay.intercept(nil)
	wantArriveOnce(alpha, beta, msgs...)
}
