package relay_test

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

func TestSenderListIsRepublishedOnAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	ok(t, "list", r.publish(beta, t0))
	must(r.relay.RotateEpoch(t.Context(), "test", "restore"))
	r.full.Store(true)
	hasYou := func() bool { return must(r.relay.LegacyInfo(t.Context(), r.caller(beta))).You != nil }

	same(t, "you, with a stale list", hasYou(), false)
	ok(t, "enrol", r.tryEnrol(beta, ""))
	ok(t, "newer list", r.publish(beta, t0.Add(time.Second), alpha))
	r.clock.Add(day)
	same(t, "you, with a current list", hasYou(), true)
}

func TestPurgeRemovesLegacyState(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	ann := r.enrol("ann", "acme")
	ok(t, "list", r.publish(ann, t0))
	isStored := func() (stored bool) {
		r.view(func(v store.Reader) error {
			_, err := v.State("legacy-host/" + ann.Pub().String())
			stored = !errors.Is(err, store.ErrNotFound)
			return nil
		})
		return stored
	}
	same(t, "state before the purge", isStored(), true)
	r.purge("acme")
	same(t, "state after the purge", isStored(), false)
}
