package relay_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestSweepForgetsHostsThatLeft(t *testing.T) {
	onClockedStores(t, withApproval, func(t *testing.T, a, b *rig) {
		active, gone, late, back := a.admitted("active"), a.admitted("gone"), a.admitted("late"), a.admitted("back")
		rotating, reapproved := a.admitted("rotating"), a.admitted("reapproved")
		rejected, revoked, blocked := a.admitted("rejected"), a.admitted("revoked"), a.admitted("blocked")
		a.pushed(gone, relaytest.Mail(gone, active), "accepted")
		a.leave(gone, back, rotating, reapproved, rejected, revoked, blocked)
		a.reject(rejected)
		a.reject(reapproved)
		a.revoke(revoked)
		a.block(blocked.Pub(), time.Time{}, operator)
		a.serveFor(45*time.Minute, active)

		b.leave(late)
		testkit.Succeeds(t, "return", b.TryEnrol(back, ""))
		rotated := wiretest.NewHost(rotating.Name)
		testkit.Must(b.Relay.Rotate(t.Context(), chain(rotating, rotated)[0]))
		b.approve(reapproved)
		testkit.Equal(t, "the operator may forget a host that has just left", a.mayForget(late), false)
		a.sweepForgets("when due", 1)
		b.sweepForgets("again", 0)
		b.wantRefusedJoin(gone, "", wire.ReasonPending)
		testkit.Equal(t, "mail that it sent", len(a.queue(active)), 1)

		b.liftNewestDenial()
		a.serveFor(20*time.Minute, active, back)
		a.sweepForgets("too early", 0)
		a.serveFor(25*time.Minute, active, back)
		a.sweepForgets("later", 4)
		for _, h := range []*wiretest.Host{late, rotated, reapproved, blocked} {
			a.wantRefusedJoin(h, "", wire.ReasonPending)
		}
		a.wantRefusedJoin(rejected, "", wire.ReasonRejected)
		refused(t, "a revoked host", a.TryEnrol(revoked, ""), relay.Forbidden, "REVOKED")
	})
}

func TestForgettingKeepsTheRotationsThatSentMailNeeds(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		formerAnn, ann, formerEve, eve := wiretest.NewHost("ann"), r.admitted("ann"), wiretest.NewHost("eve"), r.admitted("eve")
		bob := r.admitted("bob")
		r.publishChain(formerAnn, ann)
		r.publishChain(formerEve, eve)
		r.pushed(ann, relaytest.Mail(ann, bob), "accepted")
		r.leave(ann, eve)
		testkit.Equal(t, "forget", r.forget(ann)+r.forget(eve), "")
		r.wantRefusedJoin(ann, "", wire.ReasonPending)
		r.wantChain(formerAnn, ann)
		r.wantChain(formerEve)
	}, withApproval)
}

func TestSweepKeepsTheLinkToAnHeir(t *testing.T) {
	onClockedStores(t, hosted, func(t *testing.T, r, _ *rig) {
		active := r.enrolForYears("active")
		first, forgotten := r.Enrol("laptop", signIn("laptop")), r.Enrol("desk", signIn("desk"))
		r.passSignIn(first)
		r.leave(forgotten)
		r.serveFor(45*time.Minute, active)
		r.sweepForgets("when due", 2) // the silent heir of laptop, and desk
		r.View(func(v store.Reader) error {
			_, left, err := relay.ReadDeparture(v, first.Pub())
			testkit.Equal(t, "the host with an heir can still be found", left, true)
			return err
		})

		laterHeir := r.Enrol("desk", signIn("desk"))
		r.revoke(forgotten)
		e, _ := r.enrolment(laterHeir)
		testkit.Equal(t, "the heir of a forgotten host is live after its revocation", e.Live(), false)
		r.revoke(first)
		r.wantEnrolment(wiretest.NewHost("copy"), signIn("laptop"), wire.ReasonSignInUsed)
	})
}

//test:slow
func TestSweptApprovalDoesNotReturn(t *testing.T) {
	t.Parallel()
	for _, source := range []string{withOldStore, withDamagedStore, withRecord} {
		r := newRig(t, withApproval)
		ann := r.admitted("ann")
		enrolled := r.snapshot()
		r.leave(ann)
		left, record := r.snapshot(), testkit.Must(r.Store.RevocationRecord(t.Context()))
		r.serveFor(45 * time.Minute)
		r.sweepForgets("when due", 1)
		for _, backup := range []string{enrolled, left} {
			r.restore(backup, source, record)
			r.wantRefusedJoin(ann, "", wire.ReasonPending)
			testkit.Equal(t, "departures", r.countDepartures(), 0)
		}
	}
}

// The rows are those that 0.10.0 writes. Forgetting a host must not move it ahead of the ones that left later.
func TestSweepForgetsStoredDeparturesInBatches(t *testing.T) {
	onClockedStores(t, withAccounts, func(t *testing.T, r, _ *rig) {
		const hosts = relay.MaxForget + 3
		leftAt := r.Clock.Now()
		testkit.NoError(t, r.Options.Store.Update(t.Context(), func(tx store.Tx) (err error) {
			set := func(kind string, key wire.PublicKey, value string) {
				err = errors.Join(err, tx.SetPolicy(store.Policy{Kind: kind, Subject: key.String(), Value: []byte(value), ChangedAt: leftAt}))
			}
			for i := range hosts {
				key := wire.PublicKey(wire.Hash(fmt.Append(nil, i)))
				set("left", key, fmt.Sprintf(`{"name":"ci","authorized_by":"host-key","enrolled_at":%[1]q,"left_at":%[1]q}`, wire.FormatTime(leftAt)))
				set("forgotten", key, `{"routine":true}`)
			}
			set("left", wiretest.NewHost("malformed").Pub(), "[]")
			return err
		}))
		r.serveFor(45 * time.Minute)
		r.sweepForgets("first", hosts)
		r.sweepForgets("next", 0)
		prunableInOrder := 0
		r.View(func(v store.Reader) error {
			return v.Policies(state.PolicyForgotten, "", func(p store.Policy) bool {
				if string(p.Value) == `{"routine":true}` && p.ChangedAt.Sub(leftAt) < time.Second {
					prunableInOrder++
				}
				return true
			})
		})
		testkit.Equal(t, "routine removals with their earlier time", prunableInOrder, hosts)
	})
}

// Hosts leave, return and rotate at random. Each loses its approval exactly when it has been away for two rounds.
//
//test:slow
func TestSweepFollowsRandomDepartures(t *testing.T) {
	type host struct {
		*wiretest.Host
		left bool
		idle int // rounds since it left or rotated
	}
	onClockedStores(t, withApproval, func(t *testing.T, r, _ *rig) {
		random, active := rand.New(rand.NewPCG(1, 2)), r.admitted("active")
		hosts, lost := make([]host, 6), 0
		for i := range hosts {
			hosts[i].Host = r.admitted(fmt.Sprint("host-", i))
		}
		for round := range 12 {
			for i := range hosts {
				h := &hosts[i]
				switch step := random.IntN(6); {
				case step == 0:
					testkit.Succeeds(t, "enrol again", r.TryEnrol(h.Host, ""))
					h.left, h.idle = false, 0
				case step == 1 && h.left:
					next := wiretest.NewHost(h.Name)
					testkit.Must(r.Relay.Rotate(t.Context(), chain(h.Host, next)[0]))
					h.Host, h.idle = next, 0
				case step <= 2 && !h.left:
					r.leave(h.Host)
					h.left, h.idle = true, 0
				}
			}
			r.serveFor(22*time.Minute, active)
			var due []*host
			for i := range hosts {
				h := &hosts[i]
				if !h.left {
					r.caller(h.Host)
					continue
				}
				h.idle++
				if h.idle == 2 {
					due = append(due, h)
				}
			}
			r.sweepForgets(fmt.Sprint("in round ", round), len(due))
			for _, h := range due {
				r.wantRefusedJoin(h.Host, "", wire.ReasonPending)
				lost++
				r.approve(h.Host)
				testkit.Succeeds(t, "enrol with a new approval", r.TryEnrol(h.Host, ""))
				h.left, h.idle = false, 0
			}
		}
		testkit.Equal(t, "some host that left was forgotten", lost > 0, true)
	})
}
