package relay_test

//test:file core

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestRotation(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta", "acme")
	a, b := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, a, b)
	next := wiretest.NewHost("beta")
	doc := wire.MakeRotation(beta.Key, next.Key, "Beta", next.Enc.Public(), t0)
	broken := func(f func(m map[string]any)) []byte {
		var m map[string]any
		testkit.Succeeds(t, "decode", json.Unmarshal(doc, &m))
		f(m)
		return testkit.Must(json.Marshal(m))
	}

	for name, doc := range map[string][]byte{
		"no new_sig":          broken(func(m map[string]any) { delete(m, "new_sig") }),
		"no old_sig":          broken(func(m map[string]any) { delete(m, "old_sig") }),
		"old_sig twice":       broken(func(m map[string]any) { m["new_sig"] = m["old_sig"] }),
		"altered":             broken(func(m map[string]any) { m["rec"].(map[string]any)["iat"] = wire.FormatTime(t0.Add(time.Second)) }),
		"another host's name": wire.MakeRotation(beta.Key, next.Key, "gamma", next.Enc.Public(), t0),
		"to itself":           wire.MakeRotation(beta.Key, beta.Key, "beta", next.Enc.Public(), t0),
		"over 1 KiB": broken(func(m map[string]any) {
			rec := m["rec"].(map[string]any)
			rec["note"] = strings.Repeat("x", 600)
			signed := testkit.Must(json.Marshal(rec))
			m["old_sig"], m["new_sig"] = beta.Key.Sign(signed), next.Key.Sign(signed)
		}),
		"not a rotation at all": []byte(`{}`),
		"not JSON":              []byte(`{`),
	} {
		_, err := r.Relay.Rotate(t.Context(), doc)
		refused(t, name, err, relay.BadRequest, "BAD_ROTATION")
	}
	_, err := r.rotate(wiretest.NewHost("beta"), next)
	refused(t, "old key not enrolled", err, relay.NotFound, "NOT_ENROLLED")
	testkit.Equal(t, "queue after refusals", r.queued(beta), "1:"+a.ID+" 2:"+b.ID)

	moved, err := r.Relay.Rotate(t.Context(), doc)
	testkit.Succeeds(t, "rotate", err)
	testkit.Equal(t, "moved", moved, 2)
	_, err = r.authenticate(beta)
	refused(t, "signed request of the old key", err, relay.Unauthorized, "")
	got, _ := r.enrolment(next)
	if got.Name != "beta" || got.Account != "acme" || got.AuthorizedBy != "accounts" || !got.Live() {
		t.Errorf("new key: got %+v; want the old one's name and account", got)
	}
	testkit.Equal(t, "live enrolments", r.totals().Enrolments, 2)
	testkit.Equal(t, "old queue", r.queued(beta), "")
	testkit.Equal(t, "new queue", r.queued(next), "1:"+a.ID+" 2:"+b.ID)

	again := relaytest.Item(a.Kind, a.ID, relaytest.Target(next, wireOf(a)))
	res := r.pushed(alpha, again, "duplicate")
	testkit.Equal(t, "seq", r.accept(alpha, again, res).Targets[0].Seq, 1)
	r.pushed(alpha, a, "rejected:target not enrolled")

	refused(t, "enrol the old key", r.TryEnrol(beta, "", "acme"), relay.Forbidden, "REVOKED")
	_, err = r.rotate(next, beta)
	refused(t, "rotate back", err, relay.Conflict, "REVOKED")
	_, err = r.Relay.Rotate(t.Context(), doc)
	refused(t, "the same record again", err, relay.NotFound, "NOT_ENROLLED")
	testkit.Equal(t, "new queue", r.queued(next), "1:"+a.ID+" 2:"+b.ID)
}

func TestRotationToAKeyWithAQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	next := wiretest.NewHost("beta")
	testkit.Succeeds(t, "enrol the new key", r.TryEnrol(next, ""))
	testkit.Succeeds(t, "list", r.publish(gamma, t0, beta))

	twin := relaytest.Mail(alpha, beta) // identical bytes for both keys
	twin.Targets = append(twin.Targets, relaytest.Target(next, wireOf(twin)))
	draft := alpha.Draft(beta, "hello", "sealed for each") // different bytes for each key
	other := relaytest.Sealed(alpha, draft, beta, next)
	a, b, c := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, next), relaytest.Mail(alpha, beta)
	r.push(alpha, a, b, twin, other, c)
	testkit.Equal(t, "old queue", r.queued(beta), "1:"+a.ID+" 2:"+twin.ID+" 3:"+other.ID+" 4:"+c.ID)
	testkit.Equal(t, "new queue", r.queued(next), "1:"+b.ID+" 2:"+twin.ID+" 3:"+other.ID)

	moved, err := r.rotate(beta, next)
	testkit.Succeeds(t, "rotate", err)
	testkit.Equal(t, "moved", moved, 3)
	testkit.Equal(t, "new queue", r.queued(next), "1:"+b.ID+" 2:"+twin.ID+" 3:"+other.ID+" 4:"+a.ID+" 5:"+other.ID+" 6:"+c.ID)
	r.pushed(alpha, relaytest.Item(other.Kind, other.ID, other.Targets[1]), "duplicate") // the new key's dedup row is kept
	r.pushed(alpha, relaytest.Item(other.Kind, other.ID, relaytest.Target(next, other.Targets[0].Wire)), "rejected:conflict")
	testkit.Equal(t, "usage of the old key", r.usage(beta), store.Usage{})
	testkit.Equal(t, "usage of the new key", r.usage(next).Items, 6)

	r.pushed(next, relaytest.Mail(next, gamma), "accepted") // gamma's list names the new key now
	r.View(func(v store.Reader) error {
		l, err := v.SenderList(gamma.Pub())
		if len(l.Senders) != 1 || l.Senders[0] != next.Pub() {
			t.Errorf("gamma's list: got %v; want the new key alone", l.Senders)
		}
		return err
	})

	dead := r.Enrol("dead")
	r.revoke(dead)
	_, err = r.rotate(next, &wiretest.Host{Name: "beta", Key: dead.Key, Enc: dead.Enc})
	refused(t, "rotate to a revoked key", err, relay.Conflict, "REVOKED")
	_, err = r.authenticate(next)
	testkit.Succeeds(t, "the key that stays", err)
}

// If both keys have a sender list, the newer list is kept.
func TestRotationOfSenderLists(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	senders := map[string]*wiretest.Host{"old": r.Enrol("old"), "new": r.Enrol("new")}
	for _, tt := range []struct {
		name     string
		old, new time.Time // zero: none published
		want     string
	}{
		{"the old key's alone", t0, time.Time{}, "old"},
		{"the new key's alone", time.Time{}, t0, "new"},
		{"the old key's is newer", t0.Add(time.Second), t0, "old"},
		{"the new key's is newer", t0, t0.Add(time.Second), "new"},
		{"neither", time.Time{}, time.Time{}, "any"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			beta, next := r.Enrol("beta"), r.Enrol("beta")
			if !tt.old.IsZero() {
				testkit.Succeeds(t, "publish", r.publish(beta, tt.old, senders["old"]))
			}
			if !tt.new.IsZero() {
				testkit.Succeeds(t, "publish", r.publish(next, tt.new, senders["new"]))
			}
			_, err := r.rotate(beta, next)
			testkit.Succeeds(t, "rotate", err)
			for name, h := range senders {
				want := "accepted"
				if tt.want != "any" && tt.want != name {
					want = "rejected:sender not accepted by target"
				}
				r.pushed(h, relaytest.Mail(h, next), want)
			}
		})
	}
}

// After a rotation, a sender's retry is still a duplicate, in v1 and v2.
func TestRotatedSenderRetries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	testkit.Succeeds(t, "list", r.publish(beta, t0, alpha))
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.Clock.Advance(time.Hour)
	next := r.rotated(r.rotated(alpha))
	a := r.accept(next, it, r.pushed(next, it, "duplicate"))
	testkit.Equal(t, "seq and at", a.Targets[0].Seq == 1 && a.At == wire.FormatTime(t0), true)
	testkit.Equal(t, "v1", r.pushV1(next, wireOf(it)), relay.V1Result{Stored: 1})
	testkit.Equal(t, "queue", r.queued(beta), "1:"+it.ID)
	if got := r.queue(beta)[0]; got.Sender != alpha.Pub() {
		t.Errorf("sender of the item: got another; want the key that pushed it")
	}
}

// A retry is a duplicate even if both sender and target have rotated. The dedup row is kept
// for as long as the item is queued.
func TestBothEndsRotated(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	held, gone := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	testkit.Equal(t, "v1", r.pushV1(alpha, wireOf(gone), wireOf(held)), relay.V1Result{Stored: 2})
	r.ack(beta, 1)
	alphaNext := r.rotated(alpha)
	betaNext := r.rotated(beta)
	retry := func(it wire.PushItem) wire.PushItem {
		return relaytest.Item(it.Kind, it.ID, relaytest.Target(betaNext, wireOf(it)))
	}
	r.pushed(alphaNext, retry(held), "duplicate")
	r.pushed(alphaNext, retry(gone), "duplicate")
	testkit.Equal(t, "queue", r.queued(betaNext), "1:"+held.ID)
	r.Clock.Advance(22 * day)
	testkit.Equal(t, "pruned", r.sweep().Pruned, 1)
	r.pushed(alphaNext, retry(held), "duplicate")
	testkit.Equal(t, "queue", r.queued(betaNext), "1:"+held.ID)
	// Rotating to a key that already has the same bytes leaves one copy.
	third := r.Enrol("beta")
	r.pushed(alphaNext, relaytest.Item(held.Kind, held.ID, relaytest.Target(third, wireOf(held))), "accepted")
	moved, err := r.rotate(betaNext, third)
	testkit.Succeeds(t, "rotate", err)
	testkit.Equal(t, "moved", moved, 0)
	testkit.Equal(t, "queue", r.queued(third), "1:"+held.ID)
}

// A receipt is signed by the pushing key or by an older key of that host.
func TestReceiptOfARotatedHost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	msg := relaytest.Mail(beta, alpha).ID
	second := r.rotated(alpha)
	third := r.rotated(second)
	gammaNext := r.rotated(gamma)
	for i, tt := range []struct {
		name   string
		signer *wiretest.Host
		want   string
	}{
		{"its own key", third, "accepted"},
		{"the key before", second, "accepted"},
		{"the first key", alpha, "accepted"},
		{"an unknown key", wiretest.NewHost("alpha"), "rejected:receipt is not signed by the sending host"},
		{"another host", beta, "rejected:receipt is not signed by the sending host"},
		{"another host's older key", gamma, "rejected:receipt is not signed by the sending host"},
		{"another host's newer key", gammaNext, "rejected:receipt is not signed by the sending host"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r.pushed(third, relaytest.Receipt(tt.signer, beta, msg, int64(i+1)), tt.want)
		})
	}
	r.pushed(gammaNext, relaytest.Receipt(third, beta, msg, 99), "rejected:receipt is not signed by the sending host")
}

// A rotation is recorded, and the old key's encryption keys are no longer served. It cannot
// take a name that is in use in the new key's account.
func TestRotationLeftovers(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	beta, alpha := r.Enrol("beta", "acme"), r.Enrol("alpha")
	r.encKey(beta)
	next := r.rotated(beta)
	for _, h := range []*wiretest.Host{beta, next} {
		_, err := r.Relay.EncKey(t.Context(), r.caller(alpha), h.Pub().String(), "")
		refused(t, "encryption key of "+h.Pub().Fingerprint(), err, relay.NotFound, "NOT_FOUND")
	}
	r.View(func(v store.Reader) error {
		older, err := v.RotatedFrom(next.Pub(), 8)
		if len(older) != 1 || older[0] != beta.Pub() {
			t.Errorf("recorded: got %v; want the old key", older)
		}
		return err
	})

	r.Enrol("web", "globex")
	mine, into := r.Enrol("web"), r.Enrol("db", "globex")
	_, err := r.Relay.Rotate(t.Context(), wire.MakeRotation(mine.Key, into.Key, "web", into.Enc.Public(), t0))
	refused(t, "rotate to a key whose account has that name", err, relay.BadRequest, "NAME_TAKEN")
	e, _ := r.enrolment(mine)
	testkit.Equal(t, "the old key lives", e.Live(), true)
}

// An item pushed while its target rotates is either rejected or queued once for the new key.
func TestRotationUnderConcurrentPushes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	const n = 40
	var items []wire.PushItem
	for range n {
		items = append(items, relaytest.Mail(alpha, beta))
	}
	caller := r.caller(alpha)
	results := make(chan relay.PushResult, n)
	errs := make(chan error, n)
	for _, it := range items {
		go func() {
			res, err := r.Relay.Push(t.Context(), caller, []wire.PushItem{it})
			if err == nil {
				results <- res[0]
			}
			errs <- err
		}()
	}
	next := r.rotated(beta)
	for range n {
		if err := <-errs; err != nil {
			t.Fatalf("push: %v", err)
		}
	}
	close(results)
	accepted := 0
	for res := range results {
		if res.Status == "accepted" {
			accepted++
		} else {
			testkit.Equal(t, "status", res.Status, "rejected:target not enrolled")
		}
	}
	testkit.Equal(t, "queue of the old key", r.queued(beta), "")
	testkit.Equal(t, "queue of the live key", len(r.queue(next)), accepted)
	for i := range items { // the sender's retries, to the new key
		items[i] = relaytest.Item(items[i].Kind, items[i].ID, relaytest.Target(next, wireOf(items[i])))
	}
	duplicates := 0
	for _, res := range r.push(alpha, items...) {
		if res.Status == "duplicate" {
			duplicates++
		} else {
			testkit.Equal(t, "status of a retry", res.Status, "accepted")
		}
	}
	testkit.Equal(t, "duplicates", duplicates, accepted)
	testkit.Equal(t, "queue after the retries", len(r.queue(next)), n)
}

func TestRefusedRotationSaysWhatBecameOfTheOldKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	rotated, revoked, stolen := r.Enrol("laptop"), r.Enrol("laptop"), r.Enrol("laptop")
	successor := r.rotated(rotated)
	r.rotated(successor)
	r.revoke(revoked)
	r.revoke(r.rotated(stolen))
	published, publisher := wiretest.NewHost("laptop"), r.Enrol("laptop")
	r.publishChain(published, publisher)

	other := wiretest.NewHost("laptop")
	for _, tt := range []struct {
		name      string
		old, next *wiretest.Host
		want      string
	}{
		{"unknown", wiretest.NewHost("laptop"), other, wire.ReasonKeyUnknown},
		{"repeated", rotated, successor, wire.ReasonRotationApplied},
		{"rotated", rotated, other, wire.ReasonKeyRotated},
		{"revoked", revoked, other, wire.ReasonKeyRevoked},
		{"rotated, then revoked", stolen, other, wire.ReasonKeyRotated},
		{"published", published, publisher, wire.ReasonRotationApplied},
		{"published to another key", published, other, wire.ReasonKeyRotated},
	} {
		_, err := r.rotate(tt.old, tt.next)
		testkit.Equal(t, tt.name, refused(t, tt.name, err, relay.NotFound, "NOT_ENROLLED").Reason, tt.want)
	}
	for h, want := range map[*wiretest.Host]string{rotated: wire.ReasonKeyRotated, revoked: wire.ReasonKeyRevoked} {
		testkit.Equal(t, "reason", refused(t, "enrol", r.TryEnrol(h, ""), relay.Forbidden, "REVOKED").Reason, want)
	}
}
