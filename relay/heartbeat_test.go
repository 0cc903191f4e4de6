package relay_test

//test:file core

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestBeatKeepsTheRelayFresh(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	testkit.Equal(t, "at start", r.Relay.Writable(), true)
	r.Clock.Advance(3 * relay.HeartbeatInterval)
	testkit.Equal(t, "without a heartbeat", r.Relay.Writable(), false)
	s, err := r.Relay.Status(t.Context())
	testkit.Succeeds(t, "status", err)
	testkit.Equal(t, "problems", len(s.Problems), 1)
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "after one", r.Relay.Writable(), true)
	s, err = r.Relay.Status(t.Context())
	testkit.Succeeds(t, "status", err)
	testkit.Equal(t, "problems after one", len(s.Problems), 0)
	testkit.Equal(t, "heartbeat", s.Heartbeat, r.Clock.Now())
	testkit.Equal(t, "started", s.StartedAt, t0)
}

// A relay is not ready once a write or a status check finds its store missing. It is ready
// again as soon as one finds the store restored.
func TestLostStoreIsNotFresh(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	path := filepath.Join(r.Dir, sqlite.FileName)
	push := func() error {
		_, err := r.Relay.Push(t.Context(), r.caller(alpha), []wire.PushItem{relaytest.Mail(alpha, beta)})
		return err
	}
	for name, look := range map[string]func() error{
		"a heartbeat": func() error { return r.Relay.WriteHeartbeat(t.Context()) },
		"a push":      push,
		"a status":    func() error { _, err := r.Relay.Status(t.Context()); return err },
	} {
		testkit.Succeeds(t, "move", os.Rename(path, path+".away"))
		if err := look(); (err == nil) != (name == "a status") {
			t.Errorf("%s: got %v", name, err)
		}
		testkit.Equal(t, "after "+name, r.Relay.Writable(), false)
		s, err := r.Relay.Status(t.Context())
		testkit.Succeeds(t, "status", err)
		testkit.Equal(t, "problems", strings.Join(s.Problems, "; "), "the store was moved, deleted or replaced: stop the relay, then put the store back or restore a backup")
		testkit.Succeeds(t, "move back", os.Rename(path+".away", path))
		testkit.Succeeds(t, name+" with the store back", look())
		testkit.Equal(t, "fresh after "+name, r.Relay.Writable(), true)
	}
}
