package host

import (
	"context"
	"regexp"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (s *sim) discardMail(h *simHost) {
	s.relay.changeMailOf(h.testHost, relay.MailDiscard)
	for _, m := range s.mail {
		m.discarded = m.discarded || m.from == h && s.relay.loggedDiscard(m.id)
		m.noticeLost = m.noticeLost || m.from == h && s.relay.loggedDiscard(relay.NoticeBefore+`"[^\]]*"`+m.id)
		m.receiptLost = m.receiptLost || m.to == h && s.relay.loggedDiscard("receipt:"+m.id)
	}
}

// loggedDiscard reports whether the log entry of the last discard has a string that begins with a pattern.
func (r *testRelay) loggedDiscard(pattern string) bool {
	entries := testkit.Must(store.View(context.Background(), r.Store, func(v store.Reader) ([]store.Op, error) { return v.Log("discard", 0, 1) }))
	return len(entries) > 0 && regexp.MustCompile(`"`+pattern).Match(entries[0].Receipt)
}

func (s *sim) cancelMail(h *simHost) {
	for _, w := range h.cancelAll() {
		if i := slices.IndexFunc(s.mail, func(m *simMail) bool { return m.id == w.ID }); i >= 0 { // else it is the reply to a stop
			s.mail[i].cancelled = w.Stage
		}
	}
}

// mayBeStoppedUnseen reports whether a restore may have made m's sender forget that it has cancelled m.
// The recipient has had the stop, so it drops m.
func (m *simMail) mayBeStoppedUnseen() bool {
	return m.cancelled != "" && !m.senderRestored.IsZero() && m.to.received[m.id] == 0
}

// repeatCancellations cancels that mail again, as its owner must after the restore.
func (s *sim) repeatCancellations() {
	for _, m := range s.mail {
		if !m.mayBeStoppedUnseen() {
			continue
		}
		waiting := slices.DeleteFunc(testkit.Must(m.from.WaitingMail(s.t.Context())), func(w Waiting) bool { return w.ID != m.id })
		testkit.Must(m.from.Cancel(s.t.Context(), waiting, func(int) {}))
	}
}

// checkStopped checks a message that its sender shows as discarded or cancelled.
func (s *sim) checkStopped(m *simMail, how string) {
	if how == "discarded" && !m.discarded || how == "cancelled" && m.cancelled == "" && !m.repeatsEarlierMail() {
		s.t.Errorf("step %d: %s is wrongly shown as %s", s.steps, m, how)
	}
	m.stopped = true
}

// checkStaysStopped fails if stopped mail is sent again, or if mail that was cancelled as unsent
// arrives. A restored sender knows neither.
func (s *sim) checkStaysStopped(m *simMail, state string) {
	resent := m.stopped && (state == "queued" || state == "relay-accepted")
	if m.senderRestored.IsZero() && (resent || m.cancelled == "unsent" && m.to.received[m.id] != 0) {
		s.t.Errorf("step %d: %s was sent after it was stopped", s.steps, m)
	}
}

// resendExpired replaces every host's expired mail. It uses no random numbers.
func (s *sim) resendExpired() {
	for _, h := range s.hosts {
		s.checkVerdicts(h)
		for _, w := range h.expiredMail() {
			s.clock.Advance(time.Millisecond)
			i := slices.IndexFunc(s.mail, func(m *simMail) bool { return m.id == w.ID })
			if i < 0 { // the reply to a stop
				continue
			}
			old := s.mail[i]
			barred := old.replaced || old.cancelled != "" || old.discarded && !old.noticeLost
			if barred && old.senderRestored.IsZero() {
				s.t.Errorf("step %d: %s must not be sent again: %+v", s.steps, old, *old)
			}
			m := &simMail{id: h.resend([]Waiting{w})[0].NewID, from: h, to: old.to, at: s.clock.Now(), body: old.body, replaces: old}
			old.replaced, s.mail = true, append(s.mail, m)
			s.logf("  %s replaces %s", m, old.id)
		}
	}
}

// repeatsEarlierMail reports whether the recipient has had a message that m replaces.
func (m *simMail) repeatsEarlierMail() bool {
	old := m.replaces
	return old != nil && (m.to.received[old.id] != 0 || old.erased || old.repeatsEarlierMail())
}

// checkReplacement fails unless a replacement that has just arrived is acked exactly if its original is there.
func (s *sim) checkReplacement(id, state string) {
	m := s.mail[slices.IndexFunc(s.mail, func(m *simMail) bool { return m.id == id })]
	if m.replaces != nil && m.to.restores == 0 && (state == StateAcked) != m.repeatsEarlierMail() {
		s.t.Errorf("step %d: %s arrived as %s", s.steps, m, state)
	}
}
