package host

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/testkit"
)

var simURLs = []string{"http://relay.test", "http://second.test", "http://third.test"}

func (s *sim) serves(url string) bool { return url != "" && (url == s.url || url == s.former) }

// setURL points the host at the relay's current URL, as its owner would.
func (h *simHost) setURL() {
	if h.overrides {
		h.opts.RelayURL = h.s.url
		h.reopen()
		return
	}
	testkit.Must(h.SetRelay(h.s.t.Context(), h.s.url, ""))
}

// announceMove moves the relay to another URL, which may be an earlier one. If h is awake, it
// begins to follow, and other events happen before it can finish.
func (s *sim) announceMove(h *simHost) {
	ctx := s.t.Context()
	s.former, s.url = s.url, simURLs[(slices.Index(simURLs, s.url)+1+s.rand.IntN(2))%3]
	s.relay.announce(s.url)
	s.announced = true
	s.logf("  from %s to %s", s.former, s.url)
	if s.steps < h.asleep || !s.serves(h.RelayURL()) {
		return
	}
	s.excuseLargeMail(h)
	s.logf("  %s ticks once: %v", h.Name(), testkit.Must(h.Tick(ctx)))
	s.checkArrivals()
	s.checkVerdicts(h)
	for range s.rand.IntN(4) {
		switch what := pick(s, "rotates its key", "connects in a command", "continues"); what {
		case "rotates its key":
			s.logf("  %s %s", h.Name(), what)
			testkit.Must(h.RotateKey(ctx))
		case "connects in a command":
			_, err := h.relay.connectNow(ctx)
			s.logf("  %s %s: %v", h.Name(), what, err)
			if !errors.Is(err, ErrRelayUnusable) {
				testkit.NoError(s.t, err)
			}
		default:
			s.event(h)
		}
	}
}
