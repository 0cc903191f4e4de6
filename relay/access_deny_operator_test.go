package relay_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// denials returns the stored denials of a host, newest first.
func (r *rig) denials(h *wiretest.Host) (list []store.Denial) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		return v.Denials(h.Pub().Fingerprint(), 0, func(d store.Denial) bool { list = append(list, d); return true })
	})
	return list
}

// block blocks a host and reports whether that changed anything.
func (r *rig) block(key wire.PublicKey, until time.Time, d relay.Action) bool {
	r.t.Helper()
	changed, err := r.Relay.Block(r.t.Context(), key, until, d)
	testkit.Succeeds(r.t, "block", err)
	return changed
}

func because(reason string) relay.Action { return relay.Action{Actor: operator.Actor, Reason: reason} }

// A block refuses a host with its reason until it ends. It neither removes the host's mail
// nor revokes its key.
func TestBlockAndUnblock(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	testkit.Equal(t, "block", r.block(beta.Pub(), t0.Add(time.Hour), operator), true)
	entry := r.lastLogEntry("block")
	testkit.Equal(t, "host", entry.Host.Name+entry.Host.Fingerprint, "beta"+beta.Pub().Fingerprint())
	_, err := r.authenticate(beta)
	testkit.Equal(t, "refusal text", refused(t, "signed request", err, relay.Unauthorized, "DENIED").Text, operator.Reason)
	refused(t, "enrol", r.TryEnrol(beta, ""), relay.Forbidden, "DENIED")
	_, err = r.rotate(beta, wiretest.NewHost("beta"))
	refused(t, "rotate", err, relay.BadRequest, "DENIED")
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	e, _ := r.enrolment(beta)
	testkit.Equal(t, "live", e.Live(), true)

	d := r.denials(beta)
	if len(d) != 1 || d[0].Source != relay.SourceOperator || d[0].Reason != operator.Reason || !d[0].AddedAt.Equal(t0) || !d[0].Until.Equal(t0.Add(time.Hour)) {
		t.Fatalf("denials: got %+v; want the operator's, for an hour", d)
	}
	before := r.dump()
	testkit.Equal(t, "identical block", r.block(beta.Pub(), t0.Add(time.Hour), operator), false)
	testkit.Equal(t, "the store", r.dump(), before)

	r.Clock.Advance(time.Hour) // the block expires
	r.caller(beta)
	testkit.Equal(t, "block, until it is unblocked", r.block(beta.Pub(), time.Time{}, because("one")), true)
	testkit.Equal(t, "block for another reason", r.block(beta.Pub(), time.Time{}, because("two")), true)
	testkit.Equal(t, "replaced", len(r.log("block")), 3)
	d = r.denials(beta)
	if len(d) != 2 || d[0].Reason != "two" {
		t.Fatalf("denials: got %+v; want the newest and the expired one", d)
	}
	r.Clock.Advance(1000 * day)
	_, err = r.authenticate(beta)
	refused(t, "signed request", err, relay.Unauthorized, "DENIED")
	for what, other := range map[string]relay.DenialRef{
		"of another host":          {ID: d[0].ID, HostFP: alpha.Pub().Fingerprint()},
		"of another time":          {ID: d[0].ID, AddedAt: d[0].AddedAt.Add(time.Millisecond)},
		"with another denial's id": {ID: d[1].ID, HostFP: d[0].HostFP, AddedAt: d[0].AddedAt},
	} {
		if _, err := r.Relay.Unblock(t.Context(), other, operator); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("unblock %s: got %v; want not found", what, err)
		}
	}
	was, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: d[0].ID, HostFP: d[0].HostFP, AddedAt: d[0].AddedAt}, operator)
	testkit.Succeeds(t, "unblock", err)
	testkit.Equal(t, "what it was", was.Reason+was.HostFP, "two"+beta.Pub().Fingerprint())
	testkit.Equal(t, "log entry", r.lastLogEntry("unblock").Denial.ID, d[0].ID)
	r.caller(beta)
	testkit.Equal(t, "its mail", len(r.pull(beta, relay.PullQuery{}).Items), 1)
}

// Blocking and unblocking a host leave the issuer's denials in place.
func TestBlocksAndOtherDenials(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	beta := r.Enrol("beta")
	testkit.Succeeds(t, "a denial of the issuer", r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{HostFP: beta.Pub().Fingerprint(), Reason: "stolen", Source: "issuer", AddedAt: t0})
	}))
	testkit.Equal(t, "block", r.block(beta.Pub(), time.Time{}, operator), true)
	d := r.denials(beta)
	testkit.Equal(t, "denials", len(d), 2)
	_, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: d[0].ID}, operator)
	testkit.Succeeds(t, "unblock", err)
	_, err = r.authenticate(beta)
	testkit.Equal(t, "refusal text", refused(t, "signed request", err, relay.Unauthorized, "DENIED").Text, "stolen")
}

// A host can be blocked before it enrols.
func TestBlockOfAnUnknownHost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	h := wiretest.NewHost("mallory")
	testkit.Equal(t, "block", r.block(h.Pub(), time.Time{}, operator), true)
	refused(t, "enrol", r.TryEnrol(h, ""), relay.Forbidden, "DENIED")
	_, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: r.denials(h)[0].ID}, operator)
	testkit.Succeeds(t, "unblock", err)
	testkit.Succeeds(t, "enrol", r.TryEnrol(h, ""))
}

func TestInvalidHostActionsAreRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha := r.Enrol("alpha")
	before := r.dump()
	for _, tt := range []struct {
		name string
		do   func() error
		want error
	}{
		{"a block that ends now", func() error { _, err := r.Relay.Block(t.Context(), alpha.Pub(), t0, operator); return err }, relay.ErrBadAction},
		{"a block without a key", func() error {
			_, err := r.Relay.Block(t.Context(), relay.ItemRef{}.Target, time.Time{}, operator)
			return err
		}, relay.ErrBadAction},
		{"revoke an unknown key", func() error {
			_, err := r.Relay.RevokeHost(t.Context(), wiretest.NewHost("x").Pub(), operator)
			return err
		}, store.ErrNotFound},
		{"no such denial", func() error { _, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: 7}, operator); return err }, store.ErrNotFound},
		{"negative id", func() error { _, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: -1}, operator); return err }, store.ErrNotFound},
		{"largest id", func() error {
			_, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: math.MaxInt64}, operator)
			return err
		}, store.ErrNotFound},
	} {
		if err := tt.do(); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
		}
	}
	testkit.Equal(t, "the store", r.dump(), before)
	was, err := r.Relay.RevokeHost(t.Context(), alpha.Pub(), operator)
	testkit.Equal(t, "revoked", was, true)
	testkit.Succeeds(t, "revoke", err)
	testkit.Equal(t, "host", r.lastLogEntry("revoke").Host.Name, "alpha")
	before = r.dump()
	was, err = r.Relay.RevokeHost(t.Context(), alpha.Pub(), operator)
	testkit.Succeeds(t, "revoke again", err)
	testkit.Equal(t, "revoked again", was, false)
	testkit.Equal(t, "the store", r.dump(), before)
}
