package relay_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rejectionTotals sums the totals of a sender, and counts the items that can be traced.
func rejectionTotals(rl *relay.Control, sender *wiretest.Host) (sum int64, items int) {
	for _, x := range testkit.Must(rl.Rejections(context.Background())) {
		if x.Sender == sender.Pub() {
			sum += x.Count
		}
	}
	for _, x := range testkit.Must(rl.RejectedItems(context.Background(), func(string) bool { return true })) {
		if x.Sender == sender.Pub() {
			items++
		}
	}
	return sum, items
}

func TestRejectionsAreSavedWithTheHeartbeat(t *testing.T) {
	t.Parallel()
	var updates atomic.Int64
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1 }), func(s *setup) {
		s.Wrap = (&hookStore{beforeUpdate: func() { updates.Add(1) }}).wrap
	})
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	updates.Store(0)
	for range 5 {
		r.pushed(alpha, it, "rejected:rate")
	}
	testkit.Equal(t, "commits for rejected pushes", updates.Load(), 0)

	r.full.Store(true)
	testkit.Succeeds(t, "beat on a full disk", r.Relay.WriteHeartbeat(t.Context()))
	r.full.Store(false)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	updates.Store(0)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "commits of a beat with nothing new", updates.Load(), 1)

	r.restart()
	testkit.Equal(t, "after a restart", fmt.Sprint(rejectionTotals(r.Relay, alpha)), "5 1")
	testkit.Equal(t, "detached", fmt.Sprint(rejectionTotals(relay.Detached(relay.Options{Store: r.Store}), alpha)), "5 1")
	r.Clock.Advance(22 * day)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "past the horizon", fmt.Sprint(rejectionTotals(r.Relay, alpha)), "0 0")
}

func TestOneSenderCannotDisplaceOtherRejections(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1 }))
	quiet, nobody := r.Enrol("quiet"), wiretest.NewHost("nobody")
	r.push(quiet, relaytest.Mail(quiet, nobody), relaytest.Mail(quiet, nobody))
	sameShard := func() *wiretest.Host {
		for {
			if h := wiretest.NewHost("loud"); h.Pub()[0]%16 == quiet.Pub()[0]%16 {
				return h
			}
		}
	}
	loud := sameShard()
	testkit.Succeeds(t, "enrol", r.TryEnrol(loud, ""))
	for round := range 30 {
		r.Clock.Advance(time.Second)
		items := make([]wire.PushItem, 200)
		for i := range items {
			items[i] = relaytest.Item(wire.KindEnvelope, fmt.Sprint(round, "-", i), wire.PushTarget{Key: wire.PublicKey{1, byte(round), byte(i)}, KeyOK: true})
		}
		r.push(loud, items...)
		if round%5 == 0 {
			next := sameShard()
			testkit.Must(r.rotate(loud, next))
			loud = next
		}
	}
	testkit.Equal(t, "the quiet sender", fmt.Sprint(rejectionTotals(r.Relay, quiet)), "2 2")
	if sum, items := rejectionTotals(r.Relay, loud); sum < 400 || items < 400 || int(sum)+items > 1280 {
		t.Errorf("the loud sender: got %d totals and %d items; want its newest, at most 1,280 together", sum, items)
	}
}

// A request with more targets than the relay records is still counted in full.
func TestEveryRejectedItemIsCounted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	items := make([]wire.PushItem, 2000)
	for i := range items {
		items[i] = relaytest.Item(wire.KindEnvelope, fmt.Sprint(i), relaytest.Target(beta, nil))
	}
	r.push(alpha, items...)
	sum, _ := rejectionTotals(r.Relay, alpha)
	testkit.Equal(t, "counted", sum, 2000)
}

func TestPurgeRemovesRejections(t *testing.T) {
	t.Parallel()
	for _, running := range []bool{true, false} {
		r := newRig(t, withAccounts)
		alpha, beta, purged := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("purged", "acme")
		r.push(alpha, relaytest.Item(wire.KindEnvelope, "1", relaytest.Target(beta, nil)), relaytest.Item(wire.KindEnvelope, "2", relaytest.Target(purged, nil), relaytest.Target(beta, nil)))
		r.push(purged, relaytest.Item(wire.KindEnvelope, "3", relaytest.Target(beta, nil)))
		testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
		if !running {
			r.Relay = relay.Detached(relay.Options{Store: r.Store, Key: r.Key, Limits: relay.DefaultLimits()})
		}
		r.purge("acme")
		r.restart()
		testkit.Equal(t, "alpha", fmt.Sprint(rejectionTotals(r.Relay, alpha)), "1 1")
		testkit.Equal(t, "purged", fmt.Sprint(rejectionTotals(r.Relay, purged)), "0 0")
		testkit.Equal(t, "refused pushes", r.refusals(), "alpha: bad wire x2")
	}
}

// Names are only labels, so the target at fault must be found by its key.
func TestQuotaRejectionBlamesTheFullOneOfTwoNamesakes(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxQueueItems = 1 }))
	alpha, empty, full := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("beta")
	r.pushed(alpha, relaytest.Mail(alpha, full), "accepted")
	r.pushed(alpha, relaytest.Mail(alpha, empty, full), "rejected:quota:queue depth exceeded for beta")

	totals := testkit.Must(r.Relay.Rejections(t.Context()))
	if len(totals) != 1 || totals[0].Target != full.Pub() || totals[0].Kind() != "quota" {
		t.Errorf("totals: got %+v; want one quota rejection for the full queue", totals)
	}
	causes := map[wire.PublicKey]wire.PublicKey{}
	for _, x := range testkit.Must(r.Relay.RejectedItems(t.Context(), func(string) bool { return true })) {
		causes[x.Target] = x.Cause
	}
	testkit.Equal(t, "cause for the empty queue", causes[empty.Pub()], full.Pub())
	testkit.Equal(t, "cause for the full queue", causes[full.Pub()], wire.PublicKey{})
	testkit.Equal(t, "count", r.Relay.Counts().Refused["quota"], 1)
}

// refusals lists the recorded refusals, newest first, as "alpha: bad kind x2; …".
func (r *rig) refusals() string {
	r.t.Helper()
	list, err := r.Relay.Refusals(r.t.Context())
	testkit.Succeeds(r.t, "refusals", err)
	var s []string
	for _, x := range list {
		s = append(s, fmt.Sprintf("%s: %s x%d", x.Name, x.Reason, x.Count))
	}
	return strings.Join(s, "; ")
}

// Invalid pushes are recorded as refusals. Ordinary rejections, such as a full queue, are not.
func TestRefusedPushesAreRecorded(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxSenderItems = 3; l.MaxItemBytes = 4000 }))
	alpha, beta, closed := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("closed")
	testkit.Succeeds(t, "publish", r.publish(closed, t0, beta))
	first := relaytest.Mail(alpha, beta)
	r.pushed(alpha, first, "accepted")
	other := relaytest.Mail(alpha, beta)
	big := strings.Repeat("x", 5000)
	foreign := relaytest.Receipt(beta, alpha, first.ID, 1) // signed by another host
	foreign.Targets[0].Key = beta.Pub()
	for _, tt := range []struct {
		it   wire.PushItem
		note string // the recorded reason: "" for none, "*" for any
	}{
		{relaytest.Item(wire.KindEnvelope, "", relaytest.Target(beta, wireOf(other))), "bad item id"},
		{relaytest.Item("nonsense", "x", relaytest.Target(beta, wireOf(other))), "bad kind"},
		{wire.PushItem{ID: "x", IDOK: true, Kind: wire.KindEnvelope}, "bad targets"},
		{relaytest.Item(wire.KindEnvelope, "x", relaytest.Target(beta, nil)), "bad wire"},
		{relaytest.Item(wire.KindEnvelope, "x", relaytest.Target(beta, []byte("{}"))), "*"},
		{relaytest.Item(wire.KindEnvelope, "x", relaytest.Target(beta, wireOf(other))), "item id is not the envelope id"},
		{relaytest.Item(wire.KindEnvelope, other.ID, relaytest.Target(beta, wireOf(other)), relaytest.Target(beta, wireOf(other))), "duplicate target"},
		{relaytest.Item(wire.KindEnvelope, "x", relaytest.Target(beta, []byte(big))), "item over size limit"},
		{foreign, "receipt is not signed by the sending host"},
		{relaytest.Item(wire.KindEnvelope, first.ID, relaytest.Target(beta, wireOf(relaytest.Sealed(alpha, draftOf(alpha, first, beta), beta)))), "conflict"},
		{relaytest.Mail(alpha, wiretest.NewHost("nobody")), ""},
		{relaytest.Mail(alpha, closed), ""},
		{first, ""},
		{relaytest.Mail(alpha, beta), ""},
		{relaytest.Mail(alpha, beta), ""},
		{relaytest.Mail(alpha, beta), ""}, // over its quota
	} {
		before := r.refusals()
		r.Clock.Advance(time.Second)
		status := r.push(alpha, tt.it)[0].Status
		after := r.refusals()
		if tt.note == "" {
			testkit.Equal(t, "refusals after "+status, after, before)
			continue
		}
		reason := strings.TrimPrefix(status, "rejected:")
		if tt.note != "*" {
			testkit.Equal(t, "reason", reason, tt.note)
		}
		testkit.HasPrefix(t, "refusals", after, "alpha: "+reason+" x1")
	}
	newest := testkit.Must(r.Relay.Refusals(t.Context()))[0]
	testkit.Equal(t, "the newest", fmt.Sprint(newest.Sender, newest.ItemID, newest.Reason), fmt.Sprint(alpha.Pub(), first.ID, "conflict"))

	before := len(testkit.Must(r.Relay.Refusals(t.Context())))
	r.pushV1(beta, []byte("nonsense"))
	r.pushV1(beta, wireOf(relaytest.Mail(beta, wiretest.NewHost("nobody")))) // an unknown host
	testkit.Equal(t, "refusals after two v1 rejections", len(testkit.Must(r.Relay.Refusals(t.Context()))), before+1)
	testkit.HasPrefix(t, "v1", r.refusals(), "beta: ")
}

// draftOf returns a different message that reuses an item's ID.
func draftOf(from *wiretest.Host, it wire.PushItem, h *wiretest.Host) wire.Envelope {
	d := from.Draft(h, "hello", "another text")
	d.ID = it.ID
	return d
}

// A repeated refusal only increases its count, and one host cannot displace the others. The
// number of refusals and the length of their text are limited.
func TestRefusalLogIsBounded(t *testing.T) {
	t.Parallel()
	if testkit.RaceDetector {
		t.Skip("single goroutine, and too slow under the race detector")
	}
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 1_000_000 }))
	alpha, loud := r.Enrol("alpha"), r.Enrol("loud")
	for range 3 {
		r.Clock.Advance(time.Second)
		r.push(alpha, relaytest.Item("nonsense", "x"))
	}
	list := testkit.Must(r.Relay.Refusals(t.Context()))
	testkit.Equal(t, "merged", len(list), 1)
	testkit.Equal(t, "count and time", fmt.Sprint(list[0].Count, list[0].At), fmt.Sprint(3, t0.Add(3*time.Second)))

	id := strings.Repeat("ü", 10_000)
	r.push(loud, relaytest.Item(wire.KindEnvelope, id))
	testkit.Equal(t, "a long id, cut", testkit.Must(r.Relay.Refusals(t.Context()))[0].ItemID, id[:400])
	var whole map[string]any
	testkit.Succeeds(t, "decode", json.Unmarshal(wireOf(relaytest.Mail(loud, alpha)), &whole))
	reasons := map[string]bool{}
	for name, value := range whole { // each invalid field gives a different reason
		for _, wrong := range []any{nil, 7, "?", []any{}, []any{"?"}, map[string]any{}} {
			whole[name] = wrong
			reasons[r.pushV1(loud, testkit.Must(json.Marshal(whole))).Error] = true
		}
		delete(whole, name)
		reasons[r.pushV1(loud, testkit.Must(json.Marshal(whole))).Error] = true
		whole[name] = value
	}
	if len(reasons) <= 10 {
		t.Fatalf("reasons: got %d, %v; want more than are kept of one host", len(reasons), reasons)
	}
	ofLoud := 0
	for _, x := range testkit.Must(r.Relay.Refusals(t.Context())) {
		if x.Sender == loud.Pub() {
			ofLoud++
		}
	}
	testkit.Equal(t, "kept of one host", ofLoud, 10)
	testkit.Contains(t, "the other host's refusals", r.refusals(), "alpha: bad kind x3")

	for i := range 205 {
		h := wiretest.NewHost(fmt.Sprint("h", i))
		testkit.Succeeds(t, "enrol", r.TryEnrol(h, ""))
		r.Clock.Advance(time.Second)
		r.push(h, relaytest.Item("nonsense", "x"))
	}
	list = testkit.Must(r.Relay.Refusals(t.Context()))
	testkit.Equal(t, "kept", len(list), 200)
	testkit.Equal(t, "the newest", list[0].Name, "h204")
	testkit.Equal(t, "the oldest", list[199].Name, "h5")
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	r.restart()
	testkit.Equal(t, "kept over a restart", fmt.Sprint(testkit.Must(r.Relay.Refusals(t.Context()))), fmt.Sprint(list))
}

// A heartbeat saves the refusals only if they changed.
func TestRefusalLogIsSavedWithTheHeartbeat(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha := r.Enrol("alpha")
	detached := relay.Detached(relay.Options{Store: r.Store, Limits: relay.DefaultLimits(), Now: r.Clock.Now})
	stored := func() int { return len(testkit.Must(detached.Refusals(t.Context()))) }
	r.push(alpha, relaytest.Item("nonsense", "x"))
	testkit.Equal(t, "before the heartbeat", stored(), 0)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "after it", stored(), 1)

	testkit.Succeeds(t, "forget", r.Store.Update(t.Context(), func(tx store.Tx) error { return tx.SetState("refused-pushes", nil) }))
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "unchanged, so not stored again", stored(), 0)
	r.push(alpha, relaytest.Item("nonsense", "y"))
	r.full.Store(true)
	testkit.Succeeds(t, "beat on a full disk", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "stored on a full disk", stored(), 0)
	r.full.Store(false)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "stored once there is free space", stored(), 1)

	testkit.Succeeds(t, "corrupt the record", r.Store.Update(t.Context(), func(tx store.Tx) error { return tx.SetState("refused-pushes", []byte(`"x"`)) }))
	r.restart()
	testkit.Equal(t, "a record that can't be read", r.refusals(), "")
	r.push(alpha, relaytest.Item("nonsense", "x"))
	testkit.Equal(t, "and after it", r.refusals(), "alpha: bad kind x1")
}

// Dismissed refusals are removed from memory and from the store at once, also by a detached
// relay. IDs are never reused.
func TestDismiss(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	for _, h := range []*wiretest.Host{alpha, beta} {
		r.push(h, relaytest.Item("nonsense", "x"))
		r.push(h, relaytest.Item(wire.KindEnvelope, ""))
	}
	list := testkit.Must(r.Relay.Refusals(t.Context()))
	testkit.Equal(t, "to begin with", len(list), 4)
	n, err := r.Relay.Dismiss(t.Context(), []int64{list[0].ID, list[3].ID, 99}, operator)
	testkit.Succeeds(t, "dismiss", err)
	testkit.Equal(t, "dismissed", n, 2)
	testkit.Equal(t, "left", r.refusals(), "beta: bad kind x1; alpha: bad item id x1")
	testkit.Equal(t, "in the log entry", len(r.lastLogEntry("dismiss-refused").Refusals), 2)
	r.restart() // without a heartbeat in between
	testkit.Equal(t, "left after a restart", r.refusals(), "beta: bad kind x1; alpha: bad item id x1")

	detached := relay.Detached(relay.Options{Store: r.Store, Limits: relay.DefaultLimits(), Now: r.Clock.Now})
	n, err = detached.Dismiss(t.Context(), nil, operator)
	testkit.Succeeds(t, "dismiss all, without a relay", err)
	testkit.Equal(t, "dismissed", n, 2)
	before := r.dump()
	for _, ids := range [][]int64{nil, {1}, {-1}} {
		n, err = detached.Dismiss(t.Context(), ids, operator)
		if n != 0 || err != nil {
			t.Errorf("dismiss %v of nothing: got %d, %v", ids, n, err)
		}
	}
	if _, err := detached.Dismiss(t.Context(), []int64{1, 1}, operator); err == nil {
		t.Error("one named twice: got no error")
	}
	testkit.Equal(t, "the store", r.dump(), before)
	r.restart()
	r.push(alpha, relaytest.Item("nonsense", "x"))
	if id := testkit.Must(r.Relay.Refusals(t.Context()))[0].ID; id <= 4 {
		t.Errorf("new id: got %d; want an unused one", id)
	}
}
