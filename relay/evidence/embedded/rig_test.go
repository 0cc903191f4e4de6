package embedded_test

//test:package race

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rig is the shared rig on the system's clock, unless a test sets Options.Now.
type rig struct {
	testing.TB
	*relaytest.Rig
}

func ampleDisk(string) (free, size int64, err error) { return 1 << 40, 1 << 20, nil }

func newRig(t testing.TB, change ...func(o *relay.Options)) *rig {
	t.Helper()
	r := &rig{TB: t, Rig: relaytest.New(t)}
	r.UseRealTime()
	for _, f := range change {
		f(&r.Options)
	}
	r.StoreNow, r.Free = r.Now, ampleDisk
	r.Start()
	return r
}

func mail(from, to *wiretest.Host, body string) wire.PushItem {
	return relaytest.Sealed(from, from.Draft(to, "a subject", body), to)
}

// push pushes items and fails the test unless all are accepted.
func (r *rig) push(from *wiretest.Host, items ...wire.PushItem) {
	r.Helper()
	results, err := r.Relay.Push(r.Context(), relaytest.Caller(from), items)
	if err != nil {
		r.Fatalf("push: %v", err)
	}
	for _, res := range results {
		if res.Status != relay.StatusAccepted {
			r.Fatalf("push %s: got %s; want it accepted", res.ItemID, res.Status)
		}
	}
}
