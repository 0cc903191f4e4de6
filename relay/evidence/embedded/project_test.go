package embedded_test

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
)

// unreadySink is a sink that is not ready while down is set.
type unreadySink struct {
	evidence.Sink
	down error
}

func (a *unreadySink) Ready(ctx context.Context) error { return errors.Join(a.down, a.Sink.Ready(ctx)) }

// The relay's events reach the sink, and a pass is due only while there is work.
func TestProject(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	clock := func() time.Time { return now }
	r := newRig(t, withEvidence, func(o *relay.Options) { o.Now = clock })
	path := filepath.Join(t.TempDir(), "projected.db")
	s := &unreadySink{}
	opened := 0
	p := embedded.NewProjector(embedded.Options{Store: r.Store, Now: clock, Open: func(ctx context.Context) (_ evidence.Sink, err error) {
		if opened++; opened == 1 {
			return nil, errors.New("no such folder")
		}
		s.Sink, err = sink.OpenSQLite(ctx, path)
		return s, err
	}})
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	step := func(name string, due bool, detail, failure string, counts map[string]int64) {
		t.Helper()
		got := false
		if err := r.Store.View(t.Context(), func(v store.Reader) (err error) { got, err = p.Due(v, now); return err }); err != nil || got != due {
			t.Errorf("%s: due: got %v, %v; want %v", name, got, err, due)
		}
		summary, err := p.Pass(t.Context())
		if summary != detail || (err == nil) != (failure == "") || err != nil && err.Error() != failure {
			t.Errorf("%s: got %q, %v; want %q, %q", name, summary, err, detail, failure)
		}
		var c store.EvidenceCounts
		if err := r.Store.View(t.Context(), func(v store.Reader) (err error) { c, err = v.EvidenceCounts(); return err }); err != nil {
			t.Fatal(err)
		}
		for _, state := range store.EvidenceStates {
			if c.ByState[state] != counts[state] {
				t.Errorf("%s: got %d %s; want %d", name, c.ByState[state], state, counts[state])
			}
		}
	}
	const pending, delivered, poison = store.EvidencePending, store.EvidenceDelivered, store.EvidencePoison
	ann, bob := r.Enrol("ann"), r.Enrol("bob")
	r.push(ann, mail(ann, bob, "one"), mail(ann, bob, "two"))
	step("a sink that can't be opened", true, "", "open the evidence sink: no such folder", map[string]int64{pending: 2})
	step("two", true, "2 delivered", "", map[string]int64{delivered: 2})
	step("none", false, "", "", map[string]int64{delivered: 2})
	r.push(ann, mail(ann, bob, "three"))
	s.down = errors.New("away")
	step("a sink that is away", true, "", "the evidence sink is not ready: away", map[string]int64{pending: 1, delivered: 2})
	s.down = nil
	if _, err := r.Relay.RevokeHost(t.Context(), bob.Pub(), relay.Action{Actor: "operator", Reason: "gone"}); err != nil {
		t.Fatal(err)
	}
	step("a host that was revoked", true, "2 delivered", "", map[string]int64{delivered: 4})
	outbox := embedded.New(r.Store)
	outbox.Now = clock
	if _, err := outbox.Put(t.Context(), []evidence.Event{{OrgID: [16]byte{1}, Type: evidence.RelayAcked, Aggregate: "x", AggregateSeq: 1, Payload: []byte("{}"),
		Class: evidence.Metadata, Fence: evidence.Fence{Resource: evidence.Session, ID: "unknown", Version: 1}}}); err != nil {
		t.Fatal(err)
	}
	step("an unknown session", true, "1 poison", "", map[string]int64{delivered: 4, poison: 1})
	eve := r.Enrol("eve")
	r.push(ann, mail(ann, eve, "four"))
	if _, err := outbox.Claim(t.Context(), 10, now); err != nil { // as if by a relay that then crashed
		t.Fatal(err)
	}
	now = now.Add(2 * time.Minute)
	step("a claim of a relay that ended", true, "1 recovered, 1 delivered", "", map[string]int64{delivered: 5, poison: 1})
	now = now.Add(7*24*time.Hour - time.Minute)
	step("a week later", true, "4 pruned", "", map[string]int64{delivered: 1, poison: 1})
}
