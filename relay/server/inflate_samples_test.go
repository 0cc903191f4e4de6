package server_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// sample is a valid request for TestInflatedRequests.
type sample struct {
	query   string
	body    func() m
	finish  func(body m) // signs or encodes the records in the body, once it is inflated
	limit   int          // of the body; 0 means 8 KiB
	stores  int          // most bytes that the request may add to the store, apart from 3 KiB for any request
	returns int          // most bytes of the response; 0 means 1 KiB
	status  int          // of the response; 0 means 200
}

func jsonTree(doc []byte) (v m) { testkit.Must(0, json.Unmarshal(doc, &v)); return v }

// descend returns the object at path, or an empty one. An array stands for its first element.
func descend(v any, path ...string) m {
	if list, ok := v.([]any); ok && len(list) > 0 {
		v = list[0]
	}
	object, ok := v.(m)
	if !ok {
		return m{}
	}
	if len(path) == 0 {
		return object
	}
	return descend(object[path[0]], path[1:]...)
}

// resign signs parent[record] again, unless the signature itself was inflated.
func resign(parent m, record, sig string, signer *wiretest.Host) {
	if _, ok := parent[sig].(string); ok {
		if canonical, err := wire.Canonical(appendTree(nil, parent[record])); err == nil {
			parent[sig] = signer.Key.Sign(canonical)
		}
	}
}

// routeSamples returns the requests that h sends to each route of a hosted relay.
func routeSamples(r *rig, h *wiretest.Host) map[string][]sample {
	session := t0.Add(time.Hour).UnixMilli()
	r.tryEnrolWith(h, session).wantStatus(200)
	fixed := func(body m) func() m { return func() m { return body } }
	nextMilli := func() int64 { // a new value at each call
		r.Clock.Advance(time.Millisecond)
		return r.Clock.Now().UnixMilli()
	}
	newHost := func() *wiretest.Host { return wiretest.NewHost(fmt.Sprint("h", nextMilli())) }

	var old, next *wiretest.Host
	rotation := func() m { return jsonTree(wire.MakeRotation(old.Key, next.Key, old.Name, next.Enc.Public(), t0)) }
	resignRotation := func(doc m) { resign(doc, "rec", "old_sig", old); resign(doc, "rec", "new_sig", next) }

	push := func(kind, id string, w []byte) m {
		return m{"items": []m{{"kind": kind, "item_id": id, "redeliver": false, "targets": []m{{"host_pubkey": h.Pub(), "wire_b64": jsonTree(w)}}}}}
	}
	encodeWire := func(body m) {
		target := descend(body, "items", "targets")
		if w, ok := target["wire_b64"].(m); ok {
			resign(w, "rec", "sig", h)
			target["wire_b64"] = wire.EncodeBase64(appendTree(nil, w))
		}
	}

	link := wire.LinkKey{Host: h.Name, HostKey: h.Pub()}
	request := link.Request(h.Name, h.Pub())
	offer := m{"slots": []wire.PairSlot{{ID: link.SlotID(), Expires: session, Reply: link.Reply(request, wire.PairAccepted)}}}
	v1Key := m{"enc_pub": h.Enc.Public().String(), "sig": h.Key.Sign(wire.EncKeyV1Payload(h.Name, h.Enc.Public()))}
	r.call(h, "POST", "/v1/relay/enc-key", v1Key).wantStatus(200)
	r.call(h, "POST", "/v2/relay/pairing/offers", offer).wantStatus(200)
	_, _, err := r.Relay.SetMove(r.t.Context(), "https://relay.example", relay.Action{Actor: "test", Reason: "test"})
	testkit.NoError(r.t, err)

	get := func(query ...string) []sample { return []sample{{query: strings.Join(query, "&"), body: fixed(m{})}} }
	return map[string][]sample{
		"GET /healthz": get(), "HEAD /healthz": get(), "GET /readyz": get(), "HEAD /readyz": get(),

		"GET /v2/relay/info":     {{body: fixed(m{}), returns: 1100}},
		"GET /v2/relay/move":     get("nonce=n"),
		"GET /v2/relay/items":    get("after=0", "limit=1", "max_bytes=1", "wait=0", "watch=info", "jobs_tag=none", "epoch="+r.epoch()),
		"GET /v1/relay/messages": get("after=0"),
		"GET /v2/relay/enc-key":  get("pubkey=", "host="+h.Name),
		"GET /v1/relay/enc-key":  get("pubkey=", "host="+h.Name),

		"POST /v1/relay/challenge":        {{body: fixed(m{"host": h.Name, "pubkey": h.Pub()})}},
		"POST /v2/relay/ack":              {{body: fixed(m{"epoch": r.epoch(), "through": 0})}},
		"POST /v1/relay/ack":              {{body: fixed(m{"cursor": 0})}},
		"POST /v1/relay/enc-key":          {{body: fixed(v1Key)}},
		"POST /v2/relay/rotations/lookup": {{limit: 64 << 10, body: fixed(m{"keys": []any{h.Pub()}, "former": []any{h.Pub()}})}},
		"POST /v2/relay/pairing/invite":   {{body: fixed(m{"id": "0123456789ab"}), status: 403}}, // refused once it is parsed
		"POST /v2/relay/pairing/offers":   {{limit: 64 << 10, body: fixed(offer)}},
		"POST /v2/relay/pairing/requests": {{body: fixed(m{"inviter": h.Pub(), "id": link.SlotID(), "request": request})}},

		"POST /v1/relay/enrol": {{body: func() m {
			applicant := newHost()
			body := enrolBody(applicant, r.challenge(applicant))
			body["proof"] = session
			return body
		}}},
		"POST /v2/relay/challenge": {{body: fixed(m{})}},
		"POST /v2/relay/leave": {{body: func() m {
			r.tryEnrolWith(h, session).wantStatus(200)
			return m{"challenge": fmt.Sprintf("%s.%d", r.challenge(h), r.Clock.Now().UnixMilli())}
		}}},
		"POST /v2/relay/deny": {{limit: 64 << 10, body: func() m { return m{"token": denyList(fmt.Sprint(nextMilli()), r.Clock.Now())} }}},
		"POST /v2/relay/rotate": {{body: func() m {
			old, next = newHost(), newHost()
			r.tryEnrolWith(old, session).wantStatus(200)
			return m{"rotation": rotation()}
		}, finish: func(body m) { resignRotation(descend(body, "rotation")) }}},
		"POST /v2/relay/rotations": {{limit: 1 << 20, body: func() m {
			old, next = newHost(), h
			return m{"rotations": []m{rotation()}}
		}, finish: func(body m) { resignRotation(descend(body, "rotations")) }}},
		"POST /v2/relay/senders": {{limit: 128 << 10, stores: 50 << 10, body: func() m {
			list, sig := wire.MakeSenderList(h.Key, []wire.PublicKey{h.Pub()}, time.UnixMilli(nextMilli()))
			return m{"list": jsonTree(list), "sig": sig}
		}, finish: func(body m) { resign(body, "list", "sig", h) }}},
		"POST /v2/relay/enc-key": {{stores: 2 << 10, body: func() m {
			ad, sig := wire.MakeEncAd(h.Key, h.Name, h.Enc.Public(), t0, t0.Add(time.Hour))
			return m{"ad": jsonTree(ad), "sig": sig}
		}, finish: func(body m) { resign(body, "ad", "sig", h) }}},
		"POST /v1/relay/messages": {{limit: cap8, body: func() m {
			_, w := h.Envelope(h, "hello", "hi")
			return m{"envelopes": []m{jsonTree(w)}}
		}}},
		"POST /v2/relay/items": {{limit: cap8, finish: encodeWire, body: func() m {
			id, w := h.Envelope(h, "hello", "hi")
			return push(wire.KindEnvelope, id, w)
		}}, {limit: cap8, finish: encodeWire, body: func() m {
			receipt := wire.Receipt{Msg: wire.NewID(t0), Recipient: "owner@" + h.Name, State: "read", At: t0, Note: "n", Did: "d", Seq: 1}
			return push(wire.KindReceipt, receipt.ID(), wire.MakeReceipt(h.Key, receipt))
		}}},
	}
}
