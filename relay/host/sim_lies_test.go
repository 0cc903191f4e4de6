package host

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// simLie is a false report of a theft. Once the relay has begun to give it to a host, it never stops.
type simLie struct {
	to, about *simHost
	theft     wire.Theft
	forged    bool // another key signs it
	resumeAt  int  // the step from which the owner resumes the host

	pausedSince time.Time // when the simulation first saw the pause; zero without one
	resumedIn   int       // one more than the host's number of restores, when it was last resumed
}

// lieAboutThefts may begin a lie, and lets the owners resume the peers whose time has come.
func (s *sim) lieAboutThefts() {
	if s.liar.IntN(12) == 0 {
		i := s.liar.IntN(3)
		l := &simLie{to: s.hosts[i], about: s.hosts[(i+1+s.liar.IntN(2))%3], forged: s.liar.IntN(5) == 0, resumeAt: s.steps + 1 + s.liar.IntN(5)}
		l.theft = wire.Theft{Key: l.about.Key(), RevokedAt: s.clock.Now()}
		if s.lieTo(l.to, l.about) == nil {
			s.logf("the relay tells %s that %s was stolen (forged: %t)", l.to.Name(), l.about.Name(), l.forged)
			s.lies = append(s.lies, l)
		}
	}
	s.resumeFalselyPaused(s.steps)
}

func (s *sim) lieTo(to, about *simHost) *simLie {
	if i := slices.IndexFunc(s.lies, func(l *simLie) bool { return l.to == to && l.about == about }); i >= 0 {
		return s.lies[i]
	}
	return nil
}

func (s *sim) resumeFalselyPaused(step int) {
	for _, l := range s.lies {
		if step >= l.resumeAt && l.to.hasPaused(l.about.Name()) {
			s.logf("%s resumes %s: %+v", l.to.Name(), l.about.Name(), testkit.Must(l.to.Resume(s.t.Context(), l.about.Name())))
			s.excuseDelayedMail(l)
			l.pausedSince, l.resumedIn = time.Time{}, l.to.restores+1
		}
	}
}

// addLies adds a report to the response to h's lookup. A forged one goes only where there is no other.
func (h *simHost) addLies(in *http.Request, out *httptest.ResponseRecorder) {
	if in.URL.Path != lookupPath || out.Code != http.StatusOK {
		return
	}
	thefts := map[bool][]wire.Theft{}
	for _, l := range h.s.lies {
		if l.to == h {
			thefts[l.forged] = append(thefts[l.forged], l.theft)
		}
	}
	if len(thefts) == 0 {
		return
	}
	report := wire.SignThefts(thefts[false], h.s.relay.Key)
	if len(thefts[false]) == 0 {
		report = wire.SignThefts(thefts[true], h.self.Keyring().Key)
	}
	out.Header().Del("Content-Length")
	out.Body = bytes.NewBuffer(withReport(out.Body.Bytes(), report))
}

// checkPauses fails if h has paused a peer without a new and signed report, or offers a paused peer's mail.
func (s *sim) checkPauses(h *simHost) {
	for _, peer := range s.hosts {
		l, paused := s.lieTo(h, peer), h.hasPaused(peer.Name())
		if !paused {
			if l != nil {
				l.pausedSince = time.Time{} // host.db may have been restored
			}
			continue
		}
		if l == nil || l.forged || l.resumedIn == h.restores+1 {
			s.t.Errorf("step %d: %s has paused %s without a reason", s.steps, h.Name(), peer.Name())
			continue
		}
		if l.pausedSince.IsZero() {
			l.pausedSince = s.clock.Now()
		}
		s.pauses++
		s.excuseDelayedMail(l)
		testkit.Equal(s.t, "offered mail of the paused "+peer.Name(), h.offeredFrom(peer.Name()), 0)
	}
}

// excuseDelayedMail marks the unconfirmed mail in both directions, whose receipts or resends the pause holds up.
func (s *sim) excuseDelayedMail(l *simLie) {
	for _, m := range s.mail {
		between := m.from == l.to && m.to == l.about || m.from == l.about && m.to == l.to
		m.paused = m.paused || between && m.state != "confirmed"
	}
}

// checkNotToPaused fails if a request has mail that was written after its sender had paused its recipient.
func (s *sim) checkNotToPaused(mail []*simMail) {
	for _, m := range mail {
		l := s.lieTo(m.from, m.to)
		if l != nil && !l.pausedSince.IsZero() && m.at.After(l.pausedSince) && m.from.hasPaused(m.to.Name()) {
			s.t.Errorf("step %d: %s left during a pause", s.steps, m)
		}
	}
}

func (h *testHost) hasPaused(name string) bool {
	paused := testkit.Must(h.db.ReadValue(h.w.t.Context(), hostdb.PausedHosts))
	return slices.ContainsFunc(paused, func(k hostdb.KnownHost) bool { return k.Name == name })
}

// offeredFrom counts the messages from a host that the reviewer mailbox lists for its workers.
func (h *testHost) offeredFrom(name string) (n int) {
	for _, m := range testkit.Must(h.Inbox(h.w.t.Context(), "reviewer", "", false, 1000)) {
		if _, from, _ := wire.SplitAddress(m.From); from == name {
			n++
		}
	}
	return n
}
