package embedded_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func withEvidence(o *relay.Options) { o.Observers = []relay.Observer{embedded.Producer{}} }

// claimAll claims and returns the events written since the last call.
func (r *rig) claimAll() []evidence.Row {
	r.Helper()
	rows, err := embedded.New(r.Store).Claim(r.Context(), 1000, time.Now())
	if err != nil {
		r.Fatal(err)
	}
	for _, row := range rows {
		if why := evidence.CheckProjectable(row.Event); why != nil {
			r.Errorf("%s: got %v; want an event that can be projected: %s", row.Event.Type, why, row.Event.Payload)
		}
		if c, err := wire.Canonical(row.Event.Payload); err != nil || !bytes.Equal(c, row.Event.Payload) {
			r.Errorf("%s: got %s, %v; want its canonical form %s", row.Event.Type, row.Event.Payload, err, c)
		}
	}
	return rows
}

// Each effect produces an event. Events about a live host's mail are fenced by that host,
// and all others by the relay.
func TestEffects(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	r := newRig(t, withEvidence, func(o *relay.Options) { o.Now = func() time.Time { return now } })
	ann, bob, eve := r.Enrol("ann"), r.Enrol("bob"), r.Enrol("eve")
	next := wiretest.NewHost("bob")
	by := relay.Action{Actor: "operator", Reason: "a secret reason"}
	self := r.Key.Public().String()
	var seqs []int64
	for _, tt := range []struct {
		name string
		do   func() error
		want []string // type, about, fence, part of the payload
	}{
		{"push", func() error {
			r.push(ann, mail(ann, bob, "a secret body"), mail(ann, bob, "a secret body"), mail(ann, eve, "a secret body"))
			return nil
		},
			[]string{"relay.accepted BOB BOB \"sender_host\":\"ann\"", "relay.accepted BOB BOB \"kind\":\"envelope\"", "relay.accepted EVE EVE \"wire_hash\":"}},
		{"ack", func() error {
			page, err := relaytest.Pull(t.Context(), r.Relay, relaytest.Caller(bob), relay.PullQuery{})
			if err != nil {
				return err
			}
			for _, it := range page.Items {
				seqs = append(seqs, it.Seq)
			}
			_, err = r.Relay.Ack(t.Context(), relaytest.Caller(bob), page.Epoch, float64(seqs[0]))
			if err == nil { // a repeated ack removes nothing, so it has no event
				_, err = r.Relay.Ack(t.Context(), relaytest.Caller(bob), page.Epoch, float64(seqs[0]))
			}
			return err
		}, []string{"relay.acked BOB BOB {\"items\":1,\"seq\":"}},
		{"rotate", func() error {
			_, err := r.Relay.Rotate(t.Context(), wire.MakeRotation(bob.Key, next.Key, "bob", next.Enc.Public(), now))
			return err
		}, []string{"relay.rotated BOB SELF {\"items\":1,\"new_host_pubkey\":"}},
		{"revoke", func() error { _, err := r.Relay.RevokeHost(t.Context(), eve.Pub(), by); return err }, []string{"relay.revoked EVE SELF {}"}},
		{"epoch", func() error { _, err := r.Relay.RotateEpoch(t.Context(), "operator", "a secret reason"); return err },
			[]string{"relay.epoch SELF SELF {\"actor\":\"operator\",\"epoch\":"}},
		{"sweep", func() error {
			now = now.Add(400 * 24 * time.Hour)
			_, err := r.Relay.SweepConfirmed(t.Context())
			return err
		}, []string{"relay.expired EVE SELF \"bytes\":", "relay.accepted ANN ANN \"kind\":\"expired\"", "relay.expired NEXT NEXT \"bytes\":", "relay.accepted ANN ANN \"kind\":\"expired\""}},
	} {
		if err := tt.do(); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		rows := r.claimAll()
		var got []string
		names := strings.NewReplacer(ann.Pub().String(), "ANN", bob.Pub().String(), "BOB", eve.Pub().String(), "EVE", next.Pub().String(), "NEXT", self, "SELF")
		for _, row := range rows {
			e := row.Event
			if strings.Contains(string(e.Payload), "secret") || strings.Contains(string(e.Payload), "subject") {
				t.Errorf("%s: got %s; want nothing of a mail or a reason in it", tt.name, e.Payload)
			}
			if e.OrgID != embedded.Organization(r.Key.Public(), "") || e.Fence.Version != 1 || e.AggregateSeq != row.ID || !e.At.Equal(now) {
				t.Errorf("%s: got %+v; want it of the relay's organization, at %s, in the order of the rows", tt.name, e, now)
			}
			got = append(got, names.Replace(fmt.Sprintf("%s %s %s %s", e.Type, e.Aggregate, e.Fence.ID, e.Payload)))
		}
		if len(got) != len(tt.want) {
			t.Errorf("%s: got %q; want %d events", tt.name, got, len(tt.want))
			continue
		}
		slices.Sort(got)
		slices.Sort(tt.want)
		for i, want := range tt.want {
			head, part := want[:strings.LastIndex(want, " ")], want[strings.LastIndex(want, " ")+1:]
			if !strings.HasPrefix(got[i], head+" ") || !strings.Contains(got[i], part) {
				t.Errorf("%s: got %s; want %s", tt.name, got[i], want)
			}
		}
	}
}

// An event is stored if and only if its effect is.
func TestDryRunWritesNoEvent(t *testing.T) {
	t.Parallel()
	r := newRig(t, withEvidence)
	h := r.Enrol("ann")
	if _, err := r.Relay.RevokeHost(t.Context(), h.Pub(), relay.Action{Actor: "operator", Reason: "a try", Dry: true}); err != nil {
		t.Fatal(err)
	}
	if rows := r.claimAll(); len(rows) != 0 {
		t.Errorf("got %+v; want nothing of a dry run", rows)
	}
}

func TestOrganization(t *testing.T) {
	t.Parallel()
	key := wire.PublicKey{1}
	for account, want := range map[string]string{
		"0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11":   "0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11",
		"acme":                                   uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:account:acme")).String(),
		"":                                       uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:relay:"+key.String())).String(),
		"{0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11}": uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:account:{0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11}")).String(),
		"00000000-0000-0000-0000-000000000000":   uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:account:00000000-0000-0000-0000-000000000000")).String(),
		"urn:uuid:0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11": uuid.NewSHA1(uuid.NameSpaceURL, []byte("agentmbx:account:urn:uuid:0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11")).String(),
	} {
		if got := embedded.Organization(key, account).String(); got != want {
			t.Errorf("account %q: got %s; want %s", account, got, want)
		}
	}
}

// The payload is canonical JSON for any host name and item ID.
func FuzzPayload(f *testing.F) {
	for _, s := range []string{"", "plain", `"quoted\"`, "é 😀", "\x00\x1f\x7f\u2028", "a\xffb", "</script>&"} {
		f.Add(s, s)
	}
	f.Fuzz(func(t *testing.T, id, host string) {
		var e store.Evidence
		tx := onlyEvents{added: &e}
		if err := (embedded.Producer{}).Observe(tx, relay.Effect{Kind: relay.Accepted, At: time.UnixMilli(1), Item: store.Item{ID: id, SenderHost: host, Kind: store.KindEnvelope}}); err != nil {
			t.Fatal(err)
		}
		c, err := wire.Canonical([]byte(e.Payload))
		if err != nil || string(c) != e.Payload {
			t.Errorf("got %q, %v; want its canonical form %q", e.Payload, err, c)
		}
	})
}

// onlyEvents is a transaction that has no hosts and records the added event.
type onlyEvents struct {
	store.Tx
	added *store.Evidence
}

func (onlyEvents) Info() (store.Info, error) { return store.Info{}, nil }
func (onlyEvents) Enrolment(wire.PublicKey) (store.Enrolment, error) {
	return store.Enrolment{}, store.ErrNotFound
}
func (t onlyEvents) AddEvidence(e store.Evidence) error { *t.added = e; return nil }

// A host stays alive through rotations and revocations.
func TestFence(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := r.Enrol("a"), r.Enrol("b")
	out := embedded.New(r.Store)
	look := func(what string, key string, version int64, want evidence.Fencing) {
		t.Helper()
		got, err := out.Fence(t.Context(), evidence.Event{Fence: evidence.Fence{Resource: evidence.Session, ID: key, Version: version}})
		if err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", what, got, err, want)
		}
	}
	first, last := b, b
	for range 2 {
		next := wiretest.NewHost("b")
		if err := r.Store.Update(t.Context(), func(tx store.Tx) error {
			_, err := tx.Rotate(store.Rotation{Old: last.Pub(), New: next.Pub(), Name: "b", Record: []byte("{}"), At: time.Now()})
			return err
		}); err != nil {
			t.Fatal(err)
		}
		last = next
	}
	look("a host", a.Pub().String(), 1, evidence.Alive)
	look("another version of it", a.Pub().String(), 2, evidence.StaleVersion)
	look("one that changed its key", first.Pub().String(), 1, evidence.Alive)
	look("the relay", r.Key.Public().String(), 1, evidence.Alive)
	look("nobody", wiretest.NewHost("x").Pub().String(), 1, evidence.NotFound)
	look("no key", "x", 1, evidence.NotFound)
	by := relay.Action{Actor: "operator", Reason: "gone"}
	_, err := r.Relay.RevokeHost(t.Context(), last.Pub(), by)
	_, err2 := r.Relay.RevokeHost(t.Context(), a.Pub(), by)
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	look("a revoked host", a.Pub().String(), 1, evidence.Alive)
	look("one whose last key was revoked", first.Pub().String(), 1, evidence.Alive)
	old := r.Key
	if r.Key, err = wire.GenerateKey(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Store.Rekey(t.Context(), old.Public(), r.Key, time.Now(), "operator", "lost", nil); err != nil {
		t.Fatal(err)
	}
	look("the relay by its old key", old.Public().String(), 1, evidence.Alive)
}
