package relay_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// A tag does not cover a key outside the sender list, so the host must keep asking about one that
// the operator can revoke, or can still revoke as stolen.
func TestLookupOfARevocableFormerKeyHasNoTag(t *testing.T) {
	for name, prepare := range map[string]func(r *rig) *wiretest.Host{
		"enrolled": func(r *rig) *wiretest.Host { return r.Enrol("old") },
		"left": func(r *rig) *wiretest.Host {
			h := r.Enrol("old")
			r.leave(h)
			return h
		},
		"forgotten": func(r *rig) *wiretest.Host {
			h := r.Enrol("old")
			testkit.Equal(r.t, "problem", r.forget(h), "")
			return h
		},
		"approved in advance": func(r *rig) *wiretest.Host {
			h := wiretest.NewHost("old")
			r.approve(h)
			return h
		},
	} {
		t.Run(name, func(t *testing.T) {
			onEitherStore(t, func(t *testing.T, r *rig) {
				watcher, peer, old := r.Enrol("watcher"), r.Enrol("peer"), prepare(r)
				r.listSenders(watcher, peer)
				keys, former := []wire.PublicKey{peer.Pub()}, []wire.PublicKey{old.Pub()}

				before := testkit.Must(r.Relay.WatchPeers(t.Context(), r.caller(watcher), keys, former))
				testkit.Equal(t, "tag before the revocation", before.PeersTag, "")

				r.revoke(old)
				after := testkit.Must(r.Relay.WatchPeers(t.Context(), r.caller(watcher), keys, former))
				testkit.Equal(t, "revoked keys", len(after.Revoked), 1)
				testkit.Equal(t, "tag after the revocation", after.PeersTag, "")

				testkit.Must(r.Relay.RevokeStolen(t.Context(), old.Pub(), operator))
				last := testkit.Must(r.Relay.WatchPeers(t.Context(), r.caller(watcher), keys, former))
				testkit.Equal(t, "thefts", len(testkit.Must(wire.ParseThefts(last.Stolen, r.Key.Public()))), 1)
				testkit.Equal(t, "has a tag after the theft", last.PeersTag != "", true)
			})
		})
	}
}

// After a move to a new relay, most former keys are unknown there. They must not cause a lookup each minute.
func TestLookupOfAnUnknownFormerKeyHasATag(t *testing.T) {
	onEitherStore(t, func(t *testing.T, r *rig) {
		watcher, peer := r.Enrol("watcher"), r.Enrol("peer")
		published, unpublished := wiretest.NewHost("peer"), wiretest.NewHost("peer")
		r.publishChain(published, peer)
		r.listSenders(watcher, peer)
		keys, former := []wire.PublicKey{peer.Pub()}, []wire.PublicKey{published.Pub(), unpublished.Pub()}

		lookup := testkit.Must(r.Relay.WatchPeers(t.Context(), r.caller(watcher), keys, former))
		testkit.Equal(t, "has a tag", lookup.PeersTag != "", true)
	})
}
