package hostdir

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDaemonTakesOverFromAStandIn(t *testing.T) {
	home := t.TempDir()
	unlock := testkit.Must(LockAsStandIn(home))
	_, err := LockAsStandIn(home)
	testkit.ErrorIs(t, "a second stand-in", err, ErrDaemonRuns)
	started := make(chan error, 1)
	go func() {
		lock, err := LockDaemonAfterStandIn(t.Context(), home)
		if err == nil {
			t.Cleanup(func() { testkit.NoError(t, lock.Unlock()) })
		}
		started <- err
	}()
	for range 2 { // outlasts a start that does not wait
		_, err = LockDaemon(home)
		testkit.ErrorIs(t, "an older daemon", err, ErrDaemonRuns)
	}
	testkit.NoError(t, unlock(), testkit.Receive(t, "the daemon's start", started))

	_, err = LockAsStandIn(home)
	testkit.ErrorIs(t, "a stand-in beside the daemon", err, ErrDaemonRuns)
	_, err = LockDaemonAfterStandIn(t.Context(), home)
	testkit.ErrorIs(t, "a second daemon", err, ErrDaemonRuns)
}
