package host

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// simMail is what the simulation knows about a message.
type simMail struct {
	id, body   string
	from, to   *simHost
	at         time.Time
	state      string // last seen state of its route
	extensions int    // last seen value in its outbox row

	relayed   bool // the sender knows that the relay has accepted it
	overLAN   bool // it was sent over the LAN before it first arrived
	overBytes bool // a quota in bytes has refused it
	overItems bool // a quota in items has refused it

	senderRestored time.Time
	forgotten      bool // the sender was restored from before it was sent
	erased         bool // the receiver was restored from before it arrived
	mayBeLate      bool // a restore may have lost it, or it was too large for the link
	paused         bool // one of its hosts had paused the other before it was confirmed

	discarded   bool  // by the relay's operator
	receiptLost bool  // its receipt was discarded, or could not leave for 72 hours
	noticeLost  bool  // the relay or the sender was restored after the discard, or an expiry had used up its one notice
	cancelled   Stage // by the sender, at this stage
	stopped     bool  // the sender has shown one of those

	replaces *simMail // the expired message of which it is a replacement
	replaced bool
}

func (m *simMail) String() string {
	return fmt.Sprintf("%s from %s to %s (%d bytes)", m.id, m.from.Name(), m.to.Name(), len(m.body))
}

// checkArrivals fails when a host stores a message that it has had before.
func (s *sim) checkArrivals() {
	for _, h := range s.hosts {
		testkit.NoError(s.t, h.db.Read(s.t.Context(), func(t *hostdb.Tx) error {
			return t.Each("SELECT msg, m.n, state FROM deliveries JOIN messages m ON id = msg WHERE mailbox = 'reviewer' AND origin <> '' ORDER BY m.n", nil, func(scan func(...any) error) error {
				var id, state string
				var n int64
				err := scan(&id, &n, &state)
				if first := h.received[wireID(id)]; first != 0 && first != n {
					s.t.Errorf("step %d: %s received %s twice", s.steps, h.Name(), id)
				}
				if h.received[wireID(id)] == 0 {
					s.checkOrder(wireID(id))
					s.checkReplacement(wireID(id), state)
				}
				h.received[wireID(id)] = n
				return err
			})
		}))
	}
}

// checkOrder fails if the message that has just arrived was overtaken, unless an exception in
// docs/reference/delivery.md applies to it.
func (s *sim) checkOrder(id string) {
	i := slices.IndexFunc(s.mail, func(m *simMail) bool { return m.id == id })
	m := s.mail[i]
	lost := m.mayBeLate || m.erased || m.discarded || !m.senderRestored.IsZero()
	abandoned := m.cancelled != "" || m.state == "undelivered" || m.state == "unconfirmed"
	tooOld := s.clock.Now().Sub(m.at) >= min(hostdb.RedeliverFor, time.Duration(s.relay.Limits.RetentionDays)*simDay)
	if lost || abandoned || tooOld {
		return
	}
	s.ordered++
	for _, later := range s.mail[i+1:] {
		if later.from == m.from && m.to.received[later.id] != 0 && !s.mayOvertake(later, m) {
			s.t.Errorf("step %d: %s was overtaken by %s", s.steps, m, later.id)
		}
	}
}

func (m *simMail) wasPushed() bool {
	return m.from.testHost.queryValue[bool]("SELECT count(*) > 0 FROM wires WHERE msg = ?", m.id)
}

// excuseLargeMail runs before h sends. On a faulty link, its large mail may be overtaken.
func (s *sim) excuseLargeMail(h *simHost) {
	if s.steps >= max(h.lossy, h.capped) {
		return
	}
	for _, m := range s.mail {
		if m.from == h && len(m.body) >= 2000 {
			m.mayBeLate = true
		}
	}
}

// excuseStuckReceipts runs before h sends. On a faulty link, it gives up on the receipts that are too old.
func (s *sim) excuseStuckReceipts(h *simHost) {
	if s.steps >= h.linkFaultsEnd() {
		return
	}
	stuck := testkit.Must(h.db.ReadValue(s.t.Context(), func(t *hostdb.Tx) ([]string, error) {
		return t.Column[string]("SELECT msg FROM receipts_out WHERE queued_at < ?", t.Now-hostdb.OutboxLife.Milliseconds())
	}))
	for _, m := range s.mail {
		m.receiptLost = m.receiptLost || m.to == h && slices.Contains(stuck, m.id)
	}
}

// checkVerdicts checks each change of state in a host's sent mail.
func (s *sim) checkVerdicts(h *simHost) {
	if n := h.testHost.queryValue[int]("SELECT count(*) FROM outbox WHERE attempts > 0 AND error = ''"); n > 0 {
		s.t.Errorf("step %d: %s shows no cause for %d waiting messages", s.steps, h.Name(), n)
	}
	var states map[string]string
	testkit.NoError(s.t, json.Unmarshal(h.testHost.queryValue[[]byte]("SELECT json_group_object(msg, state) FROM routes"), &states))
	for _, m := range s.mail {
		state := states[m.id]
		s.checkStaysStopped(m, state)
		if state == "queued" {
			m.extensions = h.testHost.queryValue[int]("SELECT coalesce(max(extensions), 0) FROM outbox WHERE msg = ?", m.id)
		}
		if state == "" || state == m.state {
			continue
		}
		m.state = state
		route := testkit.Must(h.SentMail(s.t.Context(), m.id)).Routes[0]
		s.logf("    %s is %s %s", m.id, state, route.Error)
		if route.Stopped != "" {
			s.checkStopped(m, route.Stopped)
			continue
		}
		switch state {
		case "confirmed", "handed-over":
			if m.to.received[m.id] == 0 && !m.erased && !m.mayBeStoppedUnseen() {
				s.t.Errorf("step %d: %s is %s, but has not arrived", s.steps, m, state)
			}
		case "undelivered", "unconfirmed":
			alerted := h.testHost.queryValue[bool]("SELECT count(*) > 0 FROM messages WHERE kind = 'alert' AND instr(CAST(envelope AS TEXT), ?)", m.id)
			if route.At.After(m.senderRestored) && !s.mayFail(m, state) || route.Error == "" || !alerted {
				s.t.Errorf("step %d: %s is %s (cause %q, alert %t)", s.steps, m, state, route.Error, alerted)
			}
		}
	}
}

// checkNoClone fails if a host suspects a clone, since it has none. Only a restore of host.db
// may cause the warning, and only a second one the failure. The owner then clears it.
func (s *sim) checkNoClone(h *simHost) {
	f := testkit.Must(h.db.ReadValue(s.t.Context(), hostdb.LoadFetched))
	if f.GapAt != 0 && h.restores == 0 || f.Cloned && h.restores < 2 {
		s.t.Errorf("step %d: %s suspects a clone after %d restores: %+v", s.steps, h.Name(), h.restores, f)
	}
	if lost := testkit.Must(h.db.ReadValue(s.t.Context(), h.lostKeys)); len(lost) > 0 {
		s.t.Errorf("step %d: %s believes that it has lost a key: %+v", s.steps, h.Name(), lost)
	}
	if f.Cloned {
		testkit.NoError(s.t, h.ClearClone(s.t.Context()))
	}
}

// mayFail reports whether a sender may give up on a message now. Either the relay's
// retention period has passed, or 72 hours have and a fault still blocks delivery.
// The sender's own sleep is not such a fault, unless it kept the recipient from learning the
// sender's new key and the message has used up its extensions.
func (s *sim) mayFail(m *simMail, state string) bool {
	faultEnds := max(m.from.linkFaultsEnd(), m.to.linkFaultsEnd(), m.to.asleep, s.quotaEnds)
	age := s.clock.Now().Sub(m.at)
	if age >= time.Duration(s.relay.Limits.RetentionDays)*simDay {
		// A sleeping sender learns of an expiry when it wakes.
		return m.discarded || m.receiptLost || m.paused || m.mayBeStoppedUnseen() || s.steps <= max(faultEnds, m.from.asleep)+1 || m.senderRestored.Sub(m.at) > 13*simDay
	}
	key := m.from.Key()
	if m.extensions == hostdb.MaxExtensions && m.to.testHost.queryValue[bool]("SELECT count(*) = 0 FROM peers WHERE key = ?", key[:]) {
		faultEnds = max(faultEnds, m.from.asleep)
	}
	return state == "undelivered" && age >= hostdb.OutboxLife && s.steps <= faultEnds
}

// outcome checks a message after all faults end. It returns "confirmed" or the
// exception that applies.
func (s *sim) outcome(m *simMail) string {
	arrived := m.to.received[m.id] != 0
	switch {
	case m.state == "confirmed" && arrived:
		return "confirmed"
	case m.forgotten:
		return "sender-restored-from-before"
	case m.mayBeStoppedUnseen():
		return "cancelled-before-a-restore"
	case m.erased && m.state == "confirmed":
		return "receiver-restored-after-confirming"
	case m.state == "handed-over" && m.from.routeState(m.id) == "":
		return "pruned-after-handover"
	case m.state == "undelivered", m.state == "unconfirmed": // checkVerdicts allowed it
		return "reported-" + m.state
	case m.discarded && m.noticeLost: // the deadline will report it
		return "discarded-before-a-restore"
	case (m.erased || arrived && (m.receiptLost || !m.senderRestored.IsZero() || m.state == "handed-over")) && s.clock.Now().Sub(m.at) > hostdb.RedeliverFor:
		return "too-old-for-redelivery"
	}
	s.t.Errorf("%s is still %s (arrived: %t): %+v", m, m.state, arrived, testkit.Must(m.from.SentMail(s.t.Context(), m.id)).Routes)
	return "stuck"
}

func (s *sim) checkHosts() {
	for _, h := range s.hosts {
		if d := Doctor(s.t.Context(), h.opts); !d.Healthy {
			s.t.Errorf("%s is unhealthy on a healed network:\n%s", h.Name(), d)
		}
		if s.announced && !h.overrides {
			testkit.Equal(s.t, h.Name()+"'s relay after a move", h.RelayURL(), s.url)
		}
		testkit.Equal(s.t, h.Name()+"'s mail in quarantine", h.testHost.queryValue[int]("SELECT count(*) FROM quarantine WHERE kind = 'envelope'"), 0)
	}
}
