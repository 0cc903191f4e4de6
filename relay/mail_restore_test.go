package relay_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// onReplacedStores runs a test with each source that has mail.
func onReplacedStores(t *testing.T, test func(t *testing.T, r *rig, source string)) {
	t.Parallel()
	t.Run(withDamagedStore, func(t *testing.T) { test(t, newRig(t), withDamagedStore) })
	t.Run(withOldStore, func(t *testing.T) {
		onEitherStore(t, func(t *testing.T, r *rig) { test(t, r, withOldStore) })
	})
}

// pulledMail describes what h can pull, without the seqs.
func (r *rig) pulledMail(h *wiretest.Host) (text string) {
	for _, it := range r.pull(h, relay.PullQuery{}).Items {
		text += fmt.Sprintln(it.ID, it.Sender, it.SenderHost, wire.Hash(it.Wire), it.AcceptedAt, it.ExpiresAt)
	}
	return text
}

func TestRestoreKeepsMailOfUnknownHosts(t *testing.T) {
	onReplacedStores(t, func(t *testing.T, r *rig, source string) {
		backup := r.snapshot()
		job, desk := r.Enrol("job"), r.Enrol("desk")
		first := relaytest.Mail(job, desk)
		r.push(job, first, relaytest.Mail(job, desk), relaytest.Mail(job, desk))
		want := r.pulledMail(desk)
		r.Clock.Advance(time.Hour)

		r.restore(backup, source)
		r.restore(backup, source)
		testkit.Equal(t, "enrolments", r.totals().Enrolments, 0)
		testkit.NoError(t, errors.Join(r.TryEnrol(job, ""), r.TryEnrol(desk, "")))
		r.pushed(job, first, "duplicate")
		testkit.Equal(t, "mail", r.pulledMail(desk), want)
	})
}

func TestHostsKnownOnlyByRestoredMailCanBeRevoked(t *testing.T) {
	onReplacedStores(t, func(t *testing.T, r *rig, source string) {
		backup := r.snapshot()
		thief, desk := r.Enrol("laptop"), r.Enrol("desk")
		r.pushed(thief, relaytest.Mail(thief, desk), "accepted")
		r.restore(backup, source)

		done, err := r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator)
		testkit.Equal(t, "revoke as stolen", fmt.Sprint(done.Changed, done.Held, err), fmt.Sprint(true, 1, nil))
		r.revoke(desk)
		r.wantShutOut(thief, desk)
		if _, err := r.Relay.RevokeHost(t.Context(), wiretest.NewHost("typo").Pub(), operator); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("revoke a key without mail: got %v; want store.ErrNotFound", err)
		}
	})
}

func TestRestoredMailFollowsRotations(t *testing.T) {
	onReplacedStores(t, func(t *testing.T, r *rig, source string) {
		backup := r.snapshot()
		job, desk := r.Enrol("job"), r.Enrol("desk")
		r.pushed(job, relaytest.Mail(job, desk), "accepted")
		want := r.pulledMail(desk)
		r.restore(backup, source)
		withoutEnrolment := r.snapshot()

		desk = r.rotated(r.rotated(desk)) // while it was offline
		testkit.Equal(t, "enrolments", r.totals().Enrolments, 0)
		testkit.NoError(t, r.TryEnrol(desk, ""))
		testkit.Equal(t, "mail after the rotations", r.pulledMail(desk), want)

		r.restore(withoutEnrolment, source)
		testkit.NoError(t, r.TryEnrol(desk, ""))
		testkit.Equal(t, "mail after another restore", r.pulledMail(desk), want)
		testkit.Equal(t, "items", r.totals().Items, 1)
	})
}

// The replaced store is an old snapshot. Only the record has the hold and the revocations.
func TestRecordAppliesToRestoredMail(t *testing.T) {
	onReplacedStores(t, func(t *testing.T, r *rig, source string) {
		thief, retired, desk := r.Enrol("laptop"), r.Enrol("retired"), r.Enrol("desk")
		backup := r.snapshot()
		r.pushed(retired, relaytest.Mail(retired, desk), "accepted")
		want := r.pulledMail(desk)
		r.pushed(thief, relaytest.Mail(thief, desk), "accepted")
		snapshot := r.snapshot()
		r.Clock.Advance(time.Minute)
		r.revoke(retired)
		_, err := r.Relay.RevokeStolen(t.Context(), thief.Pub(), operator)
		testkit.NoError(t, err)
		record := testkit.Must(r.copyable().RevocationRecord(t.Context()))
		r.Clock.Advance(time.Minute)
		r.restore(snapshot, withNothing)
		r.pushed(thief, relaytest.Mail(thief, desk), "accepted")

		r.restore(backup, source, record)
		testkit.Equal(t, "mail", r.pulledMail(desk), want)
		testkit.Equal(t, "held", r.totals().Held, 2)
	})
}
