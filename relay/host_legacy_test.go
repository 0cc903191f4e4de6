package relay_test

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestSenderListIsRepublishedOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	testkit.Succeeds(t, "list", r.publish(beta, t0))
	testkit.Must(r.Relay.RotateEpoch(t.Context(), "test", "restore"))
	r.full.Store(true)
	hasYou := func() bool { return testkit.Must(r.Relay.LegacyInfo(t.Context(), r.caller(beta))).You != nil }

	testkit.Equal(t, "you, with a stale list", hasYou(), false)
	testkit.Succeeds(t, "enrol", r.TryEnrol(beta, ""))
	testkit.Succeeds(t, "newer list", r.publish(beta, t0.Add(time.Second), alpha))
	r.Clock.Advance(day)
	testkit.Equal(t, "you, with a current list", hasYou(), true)
}

func TestPurgeRemovesLegacyState(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	ann := r.Enrol("ann", "acme")
	testkit.Succeeds(t, "list", r.publish(ann, t0))
	isStored := func() (stored bool) {
		r.View(func(v store.Reader) error {
			_, err := v.State("legacy-host/" + ann.Pub().String())
			stored = !errors.Is(err, store.ErrNotFound)
			return nil
		})
		return stored
	}
	testkit.Equal(t, "state before the purge", isStored(), true)
	r.purge("acme")
	testkit.Equal(t, "state after the purge", isStored(), false)
}
