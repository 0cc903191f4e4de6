package relay

//test:file core

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestFullPeerChangesWakeEveryPoll(t *testing.T) {
	t.Parallel()
	unrelated := &Poll{woken: make(chan struct{}, 1)}
	r := &Relay{polls: &pollTable{waiting: map[wire.PublicKey][]*Poll{{}: {unrelated}}}}
	for i := 1; r.peerChanges.resets == 0; i++ {
		if len(unrelated.woken) > 0 || len(r.peerChanges.counts) > maxPeerChanges {
			t.Fatalf("change %d: got %d wake-ups and %d counts before the reset", i, len(unrelated.woken), len(r.peerChanges.counts))
		}
		r.wakeListers(listers{keys: []wire.PublicKey{{byte(i), byte(i >> 8), byte(i >> 16)}}})
	}
	if len(unrelated.woken) == 0 {
		t.Error("every tag has changed, but a poll was not woken")
	}
}
