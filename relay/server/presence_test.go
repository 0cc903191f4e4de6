package server_test

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// presenceOf returns a host's presence after every replica's heartbeat.
func (s *site) presenceOf(t *testing.T, key wire.PublicKey) relay.Presence {
	t.Helper()
	for _, r := range s.relays {
		testkit.NoError(t, r.WriteHeartbeat(t.Context()))
	}
	return testkit.Must(store.View(t.Context(), s.stores[0], func(v store.Reader) (relay.Presence, error) {
		return testkit.Must(s.relays[0].NewPresenceReader(v)).Presence(testkit.Must(v.Enrolment(key)))
	}))
}

func TestPullsReportPresenceAndVersion(t *testing.T) {
	for _, c := range []struct{ name, target, agent, stated, want string }{
		{"this release", "/v2/relay/items?after=0", "agentmbx", "0.13.0-rc.1+abc", "0.13.0-rc.1+abc"},
		{"a replaced User-Agent", "/v2/relay/items?after=0", "proxy", "0.13.0", "0.13.0"},
		{"0.12.0", "/v2/relay/items?after=0", "agentmbx", "", relay.VersionOlder},
		{"0.5.x", "/v2/relay/items?after=0", "node", "", relay.VersionUnknown},
		{"protocol 1", "/v1/relay/messages", "node", "", relay.VersionUnknown},
		{"a long version", "/v2/relay/items?after=0", "agentmbx", strings.Repeat("1", 33), relay.VersionUnknown},
		{"markup", "/v2/relay/items?after=0", "agentmbx", "1.0 <@everyone> 2", relay.VersionUnknown},
	} {
		t.Run(c.name, func(t *testing.T) {
			onEachStore(t, nil, func(t *testing.T, s *site) {
				h := s.enrol("alpha")
				get := func(target string) {
					q := s.request(h, "GET", target, nil)
					q.Header.Set("User-Agent", c.agent)
					q.Header.Set(wire.HeaderVersion, c.stated)
					s.do(q).wantStatus(200)
				}
				get("/v2/relay/info")
				testkit.Equal(t, "the presence after another request", s.presenceOf(t, h.Pub()).State, relay.PresenceUnknown)
				get(c.target)
				testkit.Equal(t, "the presence", s.presenceOf(t, h.Pub()), relay.Presence{State: relay.Online, Version: c.want})
			})
		})
	}
}
