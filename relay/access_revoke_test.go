package relay_test

//test:file core

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// withName returns h under another name.
func withName(h *wiretest.Host, name string) *wiretest.Host {
	renamed := *h
	renamed.Name = name
	return &renamed
}

// wantShutOut checks that none of the keys can sign a request, enrol, rotate or be approved.
func (r *rig) wantShutOut(keys ...*wiretest.Host) {
	r.t.Helper()
	for i, h := range keys {
		what := fmt.Sprintf("key %d of %d", i+1, len(keys))
		_, err := r.authenticate(h)
		refused(r.t, "a request of "+what, err, relay.Unauthorized, "")
		refused(r.t, "enrol "+what, r.TryEnrol(h, ""), relay.Forbidden, "REVOKED")
		_, err = r.rotate(h, wiretest.NewHost(h.Name))
		refused(r.t, "rotate "+what, err, relay.NotFound, "NOT_ENROLLED")
		_, err = r.Relay.Approve(r.t.Context(), []wire.PublicKey{h.Pub()}, nil, operator)
		refused(r.t, "approve "+what, err, relay.Conflict, "REVOKED")
	}
}

// Whatever a host did since it had a key, revoking that key shuts out it and all later ones.
func TestRevokeReachesEveryDescendant(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.RotationsPerDay = 100 }))
	bystander := r.Enrol("laptop")
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		keys := []*wiretest.Host{r.Enrol("laptop")}
		for step := range rnd.IntN(6) {
			last := len(keys) - 1
			switch h := keys[last]; rnd.IntN(3) {
			case 0:
				keys = append(keys, r.rotated(h))
			case 1:
				keys[last] = withName(h, fmt.Sprint("name", step))
				testkit.Succeeds(t, "rename", r.TryEnrol(keys[last], ""))
			case 2: // it rotates twice while the relay has forgotten it
				testkit.Equal(t, "forget", r.forget(keys[0]), "")
				keys = append(keys, wiretest.NewHost(h.Name), r.Enrol(h.Name))
				r.publishChain(keys...)
			}
		}
		if rnd.IntN(3) == 0 && len(keys) == 1 {
			testkit.Equal(t, "forget", r.forget(keys[0]), "")
		}
		first := rnd.IntN(len(keys))
		r.revoke(keys[first])
		r.wantShutOut(keys[first:]...)
		testkit.Equal(t, "a second revocation changed something", testkit.Must(r.Relay.RevokeHost(t.Context(), keys[first].Pub(), operator)), false)
	}
	r.caller(bystander)
	if _, err := r.Relay.RevokeHost(t.Context(), wiretest.NewHost("stranger").Pub(), operator); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("revoke an unknown key: got %v; want ErrNotFound", err)
	}
}

func TestRevokeReachesForgottenAndForkedKeys(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	old := r.Enrol("laptop")
	forgotten := r.rotated(old)
	testkit.Equal(t, "forget", r.forget(forgotten), "")
	r.revoke(old)
	r.wantShutOut(old, forgotten)

	// The thief publishes one successor of a key, and then enrols that key and rotates it again.
	root, published := wiretest.NewHost("desk"), r.Enrol("desk")
	r.publishChain(root, published)
	testkit.Succeeds(t, "enrol", r.TryEnrol(root, ""))
	recorded := r.rotated(root)
	r.revoke(recorded)
	r.wantShutOut(root, published, recorded)
}

func TestActionsFollowRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	old := r.Enrol("laptop")
	now := r.rotated(r.rotated(old))
	entries := r.log("rotate")
	testkit.Equal(t, "log entries", len(entries), 2)
	testkit.Contains(t, "first entry", string(entries[0].Receipt), old.Pub().Fingerprint())
	testkit.Contains(t, "last entry", string(entries[1].Receipt), now.Pub().Fingerprint())

	subject := relay.QuotaSubject{Host: old.Pub()}
	u, changed, err := r.Relay.SetQuota(t.Context(), subject, relay.Quota{Items: 7}, 0, operator)
	if err != nil || !changed || u.Host.Key != now.Pub() || u.Limit.Items != 7 {
		t.Errorf("set a quota: got %+v, %v, %v; want 7 items for the current key", u, changed, err)
	}
	if u, changed, err = r.Relay.UnsetQuota(t.Context(), subject, operator); err != nil || !changed || u.Custom.Items != 0 {
		t.Errorf("unset the quota: got %+v, %v, %v; want it removed", u, changed, err)
	}
	testkit.Equal(t, "forget", r.forget(old), "")
	_, enrolled := r.enrolment(now)
	testkit.Equal(t, "enrolled after forget", enrolled, false)
}

func TestRevokeStolenHoldsSentMail(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	old, desk, server := r.Enrol("laptop"), r.Enrol("desk"), r.Enrol("server")
	r.pushed(old, relaytest.Mail(old, desk, server), "accepted")
	innocent := relaytest.Mail(server, desk)
	r.pushed(server, innocent, "accepted")
	thief := r.rotated(old)
	testkit.Equal(t, "v1 push", r.pushV1(thief, wireOf(relaytest.Mail(thief, desk))).Stored, 1)
	r.pushed(thief, relaytest.Receipt(thief, desk, innocent.ID, 1), "accepted")
	for range relay.MaxItems / 50 { // more than one log entry can list
		items := make([]wire.PushItem, 50)
		for i := range items {
			items[i] = relaytest.Mail(thief, server)
		}
		r.push(thief, items...)
	}
	const sent = 4 + relay.MaxItems
	revoke := func(d relay.Action) string {
		done, err := r.Relay.RevokeStolen(t.Context(), old.Pub(), d)
		return fmt.Sprint(done.Changed, done.Held, err)
	}

	testkit.Equal(t, "dry run", revoke(relay.Action{Actor: "ann", Dry: true}), fmt.Sprint(true, sent, nil))
	testkit.Equal(t, "held after a dry run", r.totals().Held, 0)
	r.caller(thief)

	testkit.Equal(t, "revoke", revoke(operator), fmt.Sprint(true, sent, nil))
	testkit.Equal(t, "repeat", revoke(operator), fmt.Sprint(false, 0, nil))
	r.wantShutOut(old, thief)
	testkit.Equal(t, "hold entries", len(r.log("hold")), 2)
	testkit.Equal(t, "revoke entries", len(r.log("revoke")), 1)
	r.restart()
	desk = r.rotated(desk)
	testkit.Equal(t, "pull", seqs(r.pull(desk, relay.PullQuery{}).Items), "2:"+innocent.ID)
	testkit.Equal(t, "v1 pull", len(testkit.Must(r.pullV1(r.caller(server), 0)).Items), 0)
	testkit.Equal(t, "held", r.totals().Held, sent)
}

func TestRevokeStolenOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	thief, desk := r.Enrol("laptop"), r.Enrol("desk")
	r.pushed(thief, relaytest.Mail(thief, desk), "accepted")
	r.full.Store(true)
	_, err := r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator)
	testkit.Contains(t, "error", refused(t, "revoke", err, relay.Unavailable, "STORE_FULL").Text, "the host is revoked, but")
	r.wantShutOut(thief)

	r.full.Store(false)
	done, err := r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator)
	testkit.Equal(t, "with free space", fmt.Sprint(done.Changed, done.Held, err), fmt.Sprint(false, 1, nil))
}

func TestRevokeStolenThroughAnotherReplica(t *testing.T) {
	a, b := twoReplicas(t)
	old, desk := a.Enrol("laptop"), a.Enrol("desk")
	thief := a.rotated(old)
	a.pushed(thief, relaytest.Mail(thief, desk), "accepted")
	done, err := b.Relay.RevokeStolen(t.Context(), old.Pub(), operator)
	testkit.Equal(t, "revoke", fmt.Sprint(done.Changed, done.Held, err), fmt.Sprint(true, 1, nil))
	b.wantShutOut(old, thief)
	refused(t, "enrol at the other replica", a.TryEnrol(thief, ""), relay.Forbidden, "REVOKED")
	testkit.Equal(t, "pull", len(a.pull(desk, relay.PullQuery{}).Items), 0)
}

func TestFormerNamesAreNeverPushedOut(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	h := r.Enrol("Laptop")
	keysNamed := func(name string) (keys []wire.PublicKey) {
		r.View(func(v store.Reader) (err error) { keys, err = relay.RenamedKeys(v, name); return err })
		return keys
	}
	for i := range 100 {
		testkit.Succeeds(t, "rename", r.TryEnrol(withName(h, fmt.Sprint("name", i)), ""))
	}
	refused(t, "one rename too many", r.TryEnrol(withName(h, "last"), ""), relay.Forbidden, "DENIED")
	testkit.Succeeds(t, "enrol under the current name", r.TryEnrol(withName(h, "name99"), ""))
	testkit.Equal(t, "found by its first name", slices.Equal(keysNamed("LAPTOP"), []wire.PublicKey{h.Pub()}), true)

	// A rotation to an enrolled key renames that key.
	desk := r.Enrol("desk")
	_, err := r.rotate(r.Enrol("printer"), desk)
	testkit.Succeeds(t, "rotate", err)
	r.View(func(v store.Reader) error {
		names, err := relay.FormerNames(v, desk.Pub())
		testkit.Equal(t, "former names", strings.Join(names, " "), "desk")
		return err
	})

	testkit.Equal(t, "forget", r.forget(h), "")
	testkit.Equal(t, "keys after forget", len(keysNamed("laptop")), 0)
}
