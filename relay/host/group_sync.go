package host

import (
	"context"
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// syncGroups sends the lists that are due. A failure at the relay must not hold up mail, so it
// is only stored for doctor.
func (s *session) syncGroups(ctx context.Context) error {
	g, err := s.currentGroups(ctx)
	if err != nil {
		return err
	}
	now := s.now().UnixMilli()
	due := g.Due(now)
	mustWait := s.isDaemon.Load() && s.transport.backoff.push.Remaining() > 0
	if len(due) == 0 || mustWait {
		return nil
	}
	own, err := g.Own.Sign(s.self.Keyring().Key)
	if err != nil {
		return err
	}
	mail := make([]*controlMail, len(due))
	for i, p := range due {
		kind, msg := controlList, group.Message{Signed: own, Request: p.IsRequestDue(now)}
		if p.Group != nil {
			kind, msg.Signed = controlReport, p.Group.Signed
		}
		body, err := wire.Marshal(msg)
		if err != nil {
			return err
		}
		mail[i] = s.newControlMail(p.Name, kind, string(body))
	}
	if err := s.pushControl(ctx, mail); err != nil {
		return err
	}
	return s.db.Write(ctx, func(t *hostdb.Tx) error { return recordGroupMail(t, due, mail, now) })
}

// currentGroups returns the groups, after any change that other peers, a restore or a new key require.
func (s *session) currentGroups(ctx context.Context) (g *group.State, err error) {
	err = s.db.WriteIf(ctx, func(t *hostdb.Tx) (_ bool, err error) {
		if g, err = hostdb.LoadGroups(t); err != nil || g.IsEmpty() {
			return false, err
		}
		digest, err := hostdb.PeersDigest(t)
		return digest != g.Peers || g.Enrolment != s.enrolmentID(), err
	}, func(t *hostdb.Tx) error {
		return s.transport.host.changeGroups(t, func(current *group.State) error {
			g = current
			if g.Enrolment != s.enrolmentID() {
				g.Enrolment = s.enrolmentID()
				g.RequestAll(t.Now)
			}
			return nil
		})
	})
	return g, err
}

// recordGroupMail stores the results of the mail to the partners that were due at the time began.
// It skips a partner that needs a newer message by now.
func recordGroupMail(t *hostdb.Tx, due []group.Partner, mail []*controlMail, began int64) error {
	g, err := hostdb.LoadGroups(t)
	if err != nil {
		return err
	}
	for _, p := range g.Partners() {
		i := slices.IndexFunc(due, p.IsUnchanged)
		switch {
		case i < 0:
		case mail[i].relayError == "":
			p.RecordSent(due[i].IsRequestDue(began), t.Now)
		default:
			p.RecordFailure(string(mail[i].fault), display.Line(mail[i].relayError), t.Now+hostdb.RetryDelay(p.Failures).Milliseconds())
		}
	}
	return hostdb.SaveGroups(t, g)
}

// askIntroducers makes a daemon that starts ask for its groups' lists. An older daemon drops them.
func (h *Host) askIntroducers(ctx context.Context) error {
	return h.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		g, err := hostdb.LoadGroups(t)
		return len(g.Joined) > 0, err
	}, func(t *hostdb.Tx) error {
		return h.changeGroups(t, func(g *group.State) error {
			for _, m := range g.Joined {
				m.Exchange.RequestAtStart(t.Now)
			}
			return nil
		})
	})
}

// SendGroupList gives the relay this host's member list now, instead of at the daemon's next sync.
// It returns the members for which the relay does not have it yet, also after an error.
func (h *Host) SendGroupList(ctx context.Context) (unsent []string, err error) {
	_, failure := h.relay.connectNow(ctx)
	g, err := h.db.ReadValue(context.WithoutCancel(ctx), hostdb.LoadGroups)
	if err != nil {
		return nil, errors.Join(failure, err)
	}
	for _, p := range g.Partners() {
		if p.Group == nil && p.Since != 0 && p.Repeats == 0 {
			unsent = append(unsent, p.Name)
		}
	}
	return unsent, failure
}
