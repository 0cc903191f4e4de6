package relay_test

//test:file core

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestResponseLostAfterCommit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	first := r.pushed(alpha, it, "accepted") // the response is lost
	r.restart()
	r.Clock.Advance(time.Minute)
	again := r.pushed(alpha, it, "duplicate")
	was, now := r.accept(alpha, it, first), r.accept(alpha, it, again)
	testkit.Equal(t, "target", now.Targets[0], was.Targets[0])
	testkit.Equal(t, "at", now.At, was.At)
	testkit.Equal(t, "queue", r.queued(beta), "1:"+it.ID)
}

func TestAcceptDuplicateConflict(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	draft := alpha.Draft(beta, "hello", "the build is green")
	it := relaytest.Sealed(alpha, draft, beta)
	w := it.Targets[0].Wire

	first := r.pushed(alpha, it, "accepted")
	a := r.accept(alpha, it, first)
	testkit.Equal(t, "hash", a.Targets[0].WireHash, hex64(w))
	testkit.Equal(t, "at", a.At, wire.FormatTime(t0))

	r.Clock.Advance(time.Hour)
	again := r.accept(alpha, it, r.pushed(alpha, it, "duplicate"))
	testkit.Equal(t, "seq", again.Targets[0].Seq, 1)
	testkit.Equal(t, "at of the duplicate", again.At, wire.FormatTime(t0))

	var spaced bytes.Buffer
	testkit.Succeeds(t, "indent", json.Indent(&spaced, w, "", " "))
	for _, tt := range []struct {
		name string
		wire []byte
	}{
		{"serialised with spaces", spaced.Bytes()},
		{"sealed again", relaytest.Sealed(alpha, draft, beta).Targets[0].Wire},
	} {
		res := r.pushed(alpha, relaytest.Item(wire.KindEnvelope, it.ID, relaytest.Target(beta, tt.wire)), "rejected:conflict")
		if len(res.Targets) != 0 || res.Accept != nil || res.Sig != "" {
			t.Errorf("%s: got targets %v, accept %s; want neither", tt.name, res.Targets, res.Accept)
		}
	}
	testkit.Equal(t, "queue", r.queued(beta), "1:"+it.ID)
	if got := r.queue(beta)[0]; !bytes.Equal(got.Wire, w) || got.Sender != alpha.Pub() || got.SenderHost != "alpha" {
		t.Errorf("stored item: got %+v; want the exact bytes of alpha", got)
	}
}

func TestMultiTargetAndWireChecks(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 1 }))
	alpha, beta, gamma, mallory := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma"), r.Enrol("mallory")
	unknown := wiretest.NewHost("stranger")
	r.pushed(alpha, relaytest.Mail(alpha, gamma), "accepted") // gamma is full

	rejected := func(t *testing.T, it wire.PushItem, want string) {
		t.Helper()
		before := r.totals()
		testkit.HasPrefix(t, "status", r.push(alpha, it)[0].Status, want)
		testkit.Equal(t, "items and bytes stored", r.totals(), before)
	}
	t.Run("one full target", func(t *testing.T) {
		rejected(t, relaytest.Mail(alpha, beta, gamma), "rejected:quota:queue depth exceeded for gamma")
		testkit.Equal(t, "queue of beta", r.queued(beta), "")
	})
	t.Run("duplicate target", func(t *testing.T) {
		it := relaytest.Mail(alpha, beta)
		it.Targets = append(it.Targets, it.Targets[0])
		rejected(t, it, "rejected:duplicate target")
	})
	t.Run("unsealed body", func(t *testing.T) {
		id, w := alpha.PlainEnvelope(beta, "hello", "plain")
		rejected(t, relaytest.Item(wire.KindEnvelope, id, relaytest.Target(beta, w)), "rejected:envelope body is not sealed")
	})
	t.Run("no targets", func(t *testing.T) {
		it := relaytest.Mail(alpha, beta)
		rejected(t, relaytest.Item(wire.KindEnvelope, it.ID), "rejected:bad targets")
	})
	t.Run("unknown target", func(t *testing.T) {
		rejected(t, relaytest.Mail(alpha, unknown), "rejected:target not enrolled")
		rejected(t, relaytest.Mail(alpha, beta, unknown), "rejected:target not enrolled")
	})
	msg := relaytest.Mail(beta, alpha).ID
	t.Run("wrong receipt ID", func(t *testing.T) {
		it := relaytest.Receipt(alpha, beta, msg, 1)
		it.ID = strings.Replace(it.ID, ":1", ":2", 1)
		rejected(t, it, "rejected:item id is not the receipt id")
	})
	t.Run("receipt signed by another host", func(t *testing.T) {
		rejected(t, relaytest.Receipt(mallory, beta, msg, 1), "rejected:receipt is not signed by the sending host")
	})
	t.Run("malformed receipt", func(t *testing.T) {
		rejected(t, relaytest.Receipt(alpha, beta, "123456789", 1), "rejected:bad receipt")
	})
	t.Run("two addresses on one host", func(t *testing.T) {
		draft := alpha.Draft(beta, "hello", "to both of you")
		draft.To = []string{"reviewer@beta", "builder@beta"}
		it := relaytest.Sealed(alpha, draft, beta)
		r.accept(alpha, it, r.pushed(alpha, it, "accepted"))
		r.ack(beta, 1)
	})
	t.Run("valid receipt", func(t *testing.T) {
		it := relaytest.Receipt(alpha, beta, msg, 1)
		r.accept(alpha, it, r.pushed(alpha, it, "accepted"))
		p := r.pull(beta, relay.PullQuery{After: 1})
		if len(p.Items) != 1 || p.Items[0].Kind != "receipt" || !bytes.Equal(p.Items[0].Wire, it.Targets[0].Wire) {
			t.Errorf("pull: got %+v; want the receipt", p.Items)
		}
	})
}

// refusedVectors returns the envelopes that a relay must reject, each with the prefix of
// the expected status.
func refusedVectors(t testing.TB) (list []struct {
	Why, Status string
	WireB64     []byte `json:"wire_b64"`
	ItemID      string `json:"item_id"`
}) {
	wiretest.LoadVector(t, "refused.json", &list)
	if len(list) == 0 {
		t.Fatal("no refused vectors")
	}
	return list
}

func TestRefusedVectorsThroughPush(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	work, home := r.Enrol("work"), r.Enrol("home")
	for _, tt := range refusedVectors(t) {
		t.Run(tt.Why, func(t *testing.T) {
			res := r.push(work, relaytest.Item(wire.KindEnvelope, tt.ItemID, relaytest.Target(home, tt.WireB64)))[0]
			testkit.HasPrefix(t, "status", res.Status, tt.Status)
			testkit.Equal(t, "item_id", res.ItemID, tt.ItemID)
			if len(res.Targets) != 0 || res.Accept != nil || res.Sig != "" {
				t.Errorf("got %+v; want no targets and no accept", res)
			}
		})
		if tt.Why == "item id is another id" { // the envelope itself is good, and v1 sends no item id
			continue
		}
		if v1 := r.pushV1(work, tt.WireB64); v1.Stored != 0 || v1.Error == "" {
			t.Errorf("%s, v1: got %+v; want it refused", tt.Why, v1)
		}
	}
	testkit.Equal(t, "items stored", r.totals().Items, 0)
}

// An invalid item is rejected for its first fault in the protocol's order. The other items
// of the batch are still stored.
func TestPushCheckOrder(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) {
		l.MaxItemBytes, l.MaxQueueItems, l.MaxTargets = 4096, 3, 2
	}))
	alpha, mallory, beta, listed, full := r.Enrol("alpha"), r.Enrol("mallory"), r.Enrol("beta"), r.Enrol("listed"), r.Enrol("full")
	gone, unknown := r.Enrol("gone"), wiretest.NewHost("stranger")
	r.revoke(gone)
	testkit.Succeeds(t, "publish", r.publish(listed, t0, mallory))
	known := relaytest.Mail(alpha, full)
	r.pushed(alpha, known, "accepted")
	r.pushed(alpha, relaytest.Mail(alpha, full), "accepted")
	r.pushed(alpha, relaytest.Mail(alpha, full), "accepted")

	long := strings.Repeat("x", 300)
	good := relaytest.Mail(alpha, beta)
	junk, big := []byte("{not json"), bytes.Repeat([]byte("{"), 4097)
	unsealed := func(id string, to *wiretest.Host) []byte {
		draft := alpha.Draft(to, "hello", "plain")
		draft.ID = id
		return testkit.Must(wire.SignEnvelope(draft, alpha.Key, alpha.Name))
	}
	shapeless := bytes.Replace(unsealed(good.ID, beta), []byte(`"v":3`), []byte(`"v":2`), 1)
	_, rcpt := alpha.Receipt(good.ID, "read", 7)
	noWire, noKey := relaytest.Target(beta, nil), wire.PushTarget{Wire: good.Targets[0].Wire, WireOK: true}

	tests := []struct {
		name string
		item wire.PushItem
		want string
	}{
		{"no id, and all else wrong", wire.PushItem{Kind: "nonsense"}, "bad item id"},
		{"id of 301 characters", relaytest.Item("nonsense", long+"x"), "bad item id"},
		{"id of 300 UTF-16 units is one", relaytest.Item("nonsense", strings.Repeat("\U0001F600", 150)), "bad kind"},
		{"id of 301 UTF-16 units", relaytest.Item("nonsense", strings.Repeat("\U0001F600", 150)+"x"), "bad item id"},
		{"kind before targets", relaytest.Item("nonsense", good.ID), "bad kind"},
		{"hosts make no notices", relaytest.Item(wire.KindExpired, good.ID, relaytest.Target(beta, junk)), "bad kind"},
		{"no targets", relaytest.Item(wire.KindEnvelope, good.ID), "bad targets"},
		{"not a key, before its wire", relaytest.Item(wire.KindEnvelope, good.ID, wire.PushTarget{}), "target not enrolled"},
		{"not a key, before a repeat", relaytest.Item(wire.KindEnvelope, good.ID, noKey, noKey), "target not enrolled"},
		{"not enrolled, before its wire", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(unknown, nil)), "target not enrolled"},
		{"revoked", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(gone, big)), "target not enrolled"},
		{"not accepted, before its wire", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(listed, nil)), "sender not accepted by target"},
		{"repeated, before its wire", relaytest.Item(wire.KindEnvelope, good.ID, good.Targets[0], noWire), "duplicate target"},
		{"repeated, not accepted", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(listed, junk), relaytest.Target(listed, junk)), "sender not accepted by target"},
		{"no wire", relaytest.Item(wire.KindEnvelope, good.ID, noWire), "bad wire"},
		{"the first target's wire before the second target", relaytest.Item(wire.KindEnvelope, good.ID, noWire, relaytest.Target(unknown, junk)), "bad wire"},
		{"the first target's shape before the second's repeat", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(beta, shapeless), relaytest.Target(beta, shapeless)), "bad envelope: "},
		{"size before what is in it", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(beta, big)), "item over size limit"},
		{"not JSON", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(beta, junk)), "bad wire"},
		{"not JSON, as a receipt", relaytest.Item(wire.KindReceipt, good.ID, relaytest.Target(beta, junk)), "bad wire"},
		{"shape before id", relaytest.Item(wire.KindEnvelope, "another", relaytest.Target(beta, shapeless)), "bad envelope: "},
		{"id before seal", relaytest.Item(wire.KindEnvelope, "another", relaytest.Target(beta, unsealed(good.ID, beta))), "item id is not the envelope id"},
		{"not sealed", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(beta, unsealed(good.ID, beta))), "envelope body is not sealed"},
		{"an envelope as a receipt", relaytest.Item(wire.KindReceipt, good.ID, good.Targets[0]), "bad receipt"},
		{"a receipt as an envelope", relaytest.Item(wire.KindEnvelope, good.ID, relaytest.Target(beta, rcpt)), "bad envelope: "},
		{"receipt id before its signature", relaytest.Item(wire.KindReceipt, "another", relaytest.Receipt(mallory, beta, good.ID, 1).Targets[0]), "item id is not the receipt id"},
		{"the first target's seal before the second target",
			relaytest.Item(wire.KindEnvelope, known.ID, relaytest.Target(full, unsealed(known.ID, full)), relaytest.Target(unknown, nil)), "envelope body is not sealed"},
		{"enrolment before conflict", relaytest.Item(wire.KindEnvelope, known.ID, sealedAs(alpha, known.ID, full), relaytest.Target(unknown, nil)), "target not enrolled"},
		{"conflict before quota", relaytest.Item(wire.KindEnvelope, known.ID, sealedAs(alpha, known.ID, beta), sealedAs(alpha, known.ID, full)), "conflict"},
		{"quota of the second target", relaytest.Mail(alpha, beta, full), "quota:queue depth exceeded for full"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r.Clock.Advance(time.Minute)
			before, mates := r.totals().Items, []wire.PushItem{relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)}
			res := r.push(alpha, mates[0], tt.item, mates[1])
			testkit.HasPrefix(t, "status", res[1].Status, "rejected:"+tt.want)
			if !strings.HasSuffix(tt.want, ": ") {
				testkit.Equal(t, "status", res[1].Status, "rejected:"+tt.want)
			}
			testkit.Equal(t, "item_id", res[1].ItemID, tt.item.ID)
			testkit.Equal(t, "mates", res[0].Status+" "+res[2].Status, "accepted accepted")
			testkit.Equal(t, "items stored", r.totals().Items-before, 2)
			r.ack(beta, res[2].Targets[0].Seq)
		})
	}
}

// sealedAs returns a target with a newly sealed envelope that has the given ID.
func sealedAs(from *wiretest.Host, id string, host *wiretest.Host) wire.PushTarget {
	draft := from.Draft(host, "hello", "again")
	draft.ID = id
	return relaytest.Sealed(from, draft, host).Targets[0]
}

// These pushes go through the JSON parser that the server uses.
func TestPushAsParsed(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxTargets = 2 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	good := relaytest.Mail(alpha, beta)
	b64 := string(testkit.Must(json.Marshal(good.Targets[0].Wire)))
	target := `{"host_pubkey":"` + beta.Pub().String() + `","wire_b64":` + b64 + `}`
	withID := func(rest string) string { return `{"item_id":"` + good.ID + `",` + rest + `}` }
	tests := []struct{ name, item, want, id string }{
		{"id is a number", `{"kind":"envelope","item_id":7,"targets":[]}`, "rejected:bad item id", ""},
		{"id is not there", `{}`, "rejected:bad item id", ""},
		{"not an object", `"item"`, "rejected:bad item id", ""},
		{"kind in another case", withID(`"kind":"Envelope","targets":[` + target + `]`), "rejected:bad kind", good.ID},
		{"member in another case", withID(`"Kind":"envelope","targets":[` + target + `]`), "rejected:bad kind", good.ID},
		{"targets is an object", withID(`"kind":"envelope","targets":` + target), "rejected:bad targets", good.ID},
		{"too many targets", withID(`"kind":"envelope","targets":[1,2,3]`), "rejected:bad targets", good.ID},
		{"target is a number", withID(`"kind":"envelope","targets":[1]`), "rejected:target not enrolled", good.ID},
		{"unpadded base64", withID(`"kind":"envelope","targets":[{"host_pubkey":"` + beta.Pub().String() + `","wire_b64":"e30"}]`), "rejected:bad wire", good.ID},
		{"empty wire", withID(`"kind":"envelope","targets":[{"host_pubkey":"` + beta.Pub().String() + `","wire_b64":""}]`), "rejected:bad wire", good.ID},
		{"good", withID(`"kind":"envelope","targets":[` + target + `]`), "accepted", good.ID},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := r.Relay.Limits()
			items, err := wire.ParsePush([]byte(`{"items":[`+tt.item+`]}`), int(l.MaxBatch), int(l.MaxTargets))
			testkit.Succeeds(t, "parse", err)
			res := r.push(alpha, items...)[0]
			testkit.Equal(t, "status", res.Status, tt.want)
			testkit.Equal(t, "item_id", res.ItemID, tt.id)
		})
	}
	testkit.Equal(t, "queue", r.queued(beta), "1:"+good.ID)
}

// Results are in the order of the request. An item that appears twice in a batch is stored once.
func TestPushBatchOfTheSameItem(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	a, b := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	res := r.push(alpha, a, b, a)
	testkit.Equal(t, "statuses", res[0].Status+" "+res[1].Status+" "+res[2].Status, "accepted accepted duplicate")
	testkit.Equal(t, "ids", res[0].ItemID+res[1].ItemID+res[2].ItemID, a.ID+b.ID+a.ID)
	testkit.Equal(t, "seq of the repeat", res[2].Targets[0].Seq, 1)
	testkit.Equal(t, "queue", r.queued(beta), "1:"+a.ID+" 2:"+b.ID)
	empty, err := r.Relay.Push(context.Background(), r.caller(alpha), nil)
	if err != nil || len(empty) != 0 {
		t.Errorf("push of nothing: got %v, %v; want no results", empty, err)
	}
}

// A duplicate keeps its original acceptance time. An item with a new target is accepted at
// the current time, and its earlier copies keep their seqs.
func TestPushPartialDuplicate(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	both := relaytest.Mail(alpha, beta, gamma)
	one := relaytest.Item(both.Kind, both.ID, both.Targets[0])
	r.pushed(alpha, one, "accepted")

	r.Clock.Advance(time.Hour)
	a := r.accept(alpha, both, r.pushed(alpha, both, "accepted"))
	testkit.Equal(t, "at of a partial duplicate", a.At, wire.FormatTime(t0.Add(time.Hour)))
	testkit.Equal(t, "queues", r.queued(beta)+" "+r.queued(gamma), "1:"+both.ID+" 1:"+both.ID)
	testkit.Equal(t, "at of the copy that was known", r.queue(beta)[0].AcceptedAt, t0)

	r.Clock.Advance(time.Hour)
	a = r.accept(alpha, one, r.pushed(alpha, one, "duplicate"))
	testkit.Equal(t, "at of the first target's retry", a.At, wire.FormatTime(t0))
	a = r.accept(alpha, both, r.pushed(alpha, both, "duplicate"))
	testkit.Equal(t, "at of the whole item's retry", a.At, wire.FormatTime(t0.Add(time.Hour)))

	r.ack(beta, 1) // an acked item is still a duplicate
	a = r.accept(alpha, one, r.pushed(alpha, one, "duplicate"))
	testkit.Equal(t, "at after the ack", a.At, wire.FormatTime(t0))
	testkit.Equal(t, "queue of beta", r.queued(beta), "")

	// Another sender's item with the same ID is not a duplicate.
	mallory := r.Enrol("mallory")
	draft := mallory.Draft(beta, "mine", "mine")
	draft.ID = both.ID
	r.pushed(mallory, relaytest.Sealed(mallory, draft, beta), "accepted")
}

// The write transaction checks the caller and the targets again, because they may have been
// revoked or rotated since the request was verified.
func TestPushRechecksItsCaller(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	ctx := context.Background()
	was := r.caller(alpha)
	next := r.rotated(alpha)
	_, err := r.Relay.Push(ctx, was, []wire.PushItem{relaytest.Mail(alpha, beta)})
	refused(t, "push of a key that was rotated away", err, relay.Unauthorized, "")
	_, err = r.Relay.PushV1(ctx, was, [][]byte{relaytest.Mail(alpha, beta).Targets[0].Wire})
	refused(t, "v1 push of a key that was rotated away", err, relay.Unauthorized, "")

	was = r.caller(next)
	r.revoke(next)
	_, err = r.Relay.Push(ctx, was, []wire.PushItem{relaytest.Mail(next, beta)})
	refused(t, "push of a key that was revoked", err, relay.Unauthorized, "")

	stale := relaytest.Mail(gamma, beta)
	r.rotated(beta)
	r.pushed(gamma, stale, "rejected:target not enrolled")
	testkit.Equal(t, "items for retired keys", r.totals().Items, 0)
}
