package server_test

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A 0.5.x host ignores the announcement, and counts as moved once its requests name the new origin.
func TestMoveAndHostsThatDoNotStateTheirURL(t *testing.T) {
	onEachStore(t, nil, func(t *testing.T, s *site) {
		a, h := s.pairedHosts()
		m, _, err := s.Relay.SetMove(t.Context(), "https://new.example", byOperator)
		testkit.Equal(t, "error", err, nil)
		moved := func() bool {
			return testkit.Must(store.View(t.Context(), s.stores[len(s.stores)-1], func(v store.Reader) (bool, error) { return m.HasMoved(v, h.Pub()) }))
		}
		s.pushStatus(a, h)
		s.run(1, h)
		testkit.Equal(t, "mails received", len(h.received), 1)
		testkit.Equal(t, "moved", moved(), false)

		for _, c := range []struct {
			proto, stated string
			want          bool
		}{{"http", "", false}, {"https", "", true}, {"https", "https://new.example/old", false}, {"https", "", true}} {
			q := s.request(h.Host, "GET", "/v2/relay/info", nil)
			q.Host = "new.example"
			q.Header.Set("X-Forwarded-Proto", c.proto)
			q.Header.Set(wire.HeaderURL, c.stated)
			s.do(q).wantStatus(200)
			testkit.Equal(t, "moved with "+c.proto+" "+c.stated, moved(), c.want)
		}
		s.restart()
		testkit.Equal(t, "moved after a restart", moved(), true)
	})
}

func TestMoveProof(t *testing.T) {
	onEachStore(t, nil, func(t *testing.T, s *site) {
		s.call(nil, "GET", "/v2/relay/move?nonce=n", nil).wantStatus(404, "NO_MOVE")
		m, _, err := s.relays[0].SetMove(t.Context(), "https://new.example", byOperator)
		testkit.Equal(t, "error", err, nil)
		proof := testkit.Must(wire.ParseMove(s.call(nil, "GET", "/v2/relay/move?nonce=n%22", nil).wantStatus(200).body, s.Key.Public(), `n"`))
		testkit.Equal(t, "URL", proof.URL, m.URL)
		testkit.Equal(t, "time", proof.At.Equal(m.Since), true)
		for _, query := range []string{"", "nonce=", "nonce=%ff", "nonce=a&nonce=b", "nonce=" + strings.Repeat("n", 65)} {
			s.call(nil, "GET", "/v2/relay/move?"+query, nil).wantStatus(400)
		}
	})
}
