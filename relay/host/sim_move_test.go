package host

import (
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var simURLs = []string{"http://relay.test", "http://second.test", "http://third.test"}

func (s *sim) serves(url string) bool { return url != "" && (url == s.url || url == s.former) }

// setURL points the host at the relay's current URL, as its owner would.
func (h *simHost) setURL() {
	h.wantNoFaultyURL()
	if h.overrides {
		h.stopDaemon()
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
	if s.network != nil {
		s.tick(h)
	} else {
		s.excuseLargeMail(h)
		s.logf("  %s ticks once: %v", h.Name(), testkit.Must(h.Tick(ctx)))
		s.checkArrivals()
		s.checkVerdicts(h)
	}
	for range s.rand.IntN(4) {
		switch what := s.pick("rotates its key", "connects in a command", "continues"); what {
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

// faultyHost returns the name of a proxy that reaches the relay, but damages requests. Each fault has
// its own, because a daemon's check of a URL cannot find a fault that changes between its requests.
func faultyHost(fault string) string {
	return strings.ToLower(strings.ReplaceAll(fault, " ", "-")) + ".faulty.test"
}

// faultOf returns the fault of the proxy at host, or nil.
func faultOf(host string) proxyFault {
	for name, fault := range proxyFaults {
		if faultyHost(name) == host {
			return fault
		}
	}
	return nil
}

func (s *sim) resolves(host string) bool { return faultOf(host) != nil || s.serves("http://"+host) }

func (s *sim) proxyRequest(host string, in *http.Request) *http.Request {
	if fault := faultOf(host); fault != nil {
		return fault.apply(in)
	}
	return in
}

// announceFaultyMove announces a URL to which no host may switch.
func (s *sim) announceFaultyMove(h *simHost) {
	name := s.pick(slices.Sorted(maps.Keys(proxyFaults))...)
	s.logf("  it %s", name)
	s.announced = false
	m := s.relay.announce("http://" + faultyHost(name))
	s.tick(h)
	h.wantNoFaultyURL()
	testkit.Equal(s.t, h.Name()+" is listed as moved", s.relay.hasMoved(m, h.testHost), false)
}

func (h *simHost) wantNoFaultyURL() {
	if faultOf(strings.TrimPrefix(h.RelayURL(), "http://")) != nil {
		h.s.t.Errorf("%s has switched to the faulty proxy", h.Name())
	}
}
