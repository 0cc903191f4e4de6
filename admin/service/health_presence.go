package service

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file counts the hosts that are online, and finds the watched ones that are away.

// maxNamedHosts is how many hosts a condition names.
const maxNamedHosts = 10

func init() { registerStoreCheck((*survey).checkPresence) }

func (s *survey) checkPresence(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	if s.mayMissPulls() {
		s.l.o.Relay.ExcuseHosts()
	}
	p, err := s.l.o.Relay.NewPresenceReader(r)
	if err != nil {
		return err
	}
	online, known := p.CountOnline()
	if !known {
		return nil
	}
	watched, err := p.Watched()
	if err != nil {
		return err
	}
	s.Hosts = &admin.HostCounts{Online: min(online, s.Totals.Enrolments), Watched: len(watched)}
	return s.checkWatched(r, p, watched)
}

// mayMissPulls reports whether a host that is running may seem absent: it cannot reach the relay, or its
// replica is of 0.12.0.
func (s *survey) mayMissPulls() bool {
	keepsHostsOut := func(c health.Condition) bool {
		return c.Kind == health.PublicURLFailing || slices.Contains(c.Causes, health.PublicURLFailing)
	}
	isOlder := func(p liveReplica) bool { return !p.Self && !p.RecordsPresence }
	return slices.ContainsFunc(s.l.monitor.Active(), keepsHostsOut) || slices.ContainsFunc(s.live, isOlder)
}

// checkWatched finds the condition HostAway. Its hosts share one alert, which repeats early only for a further
// host. A host that the alert covers stays away until it is online or has a new mark, whatever happens to the relay.
func (s *survey) checkWatched(r store.Reader, p *relay.PresenceReader, watched []relay.WatchedHost) error {
	isOpen, settled := s.ledger.IsOpen(health.HostAway.If(true)), p.IsSettled()
	var fresh, covered []relay.WatchedHost
	coversFresh := !isOpen // the first alert waits by itself
	slices.SortFunc(watched, byLongestOffline)
	for _, h := range watched {
		isAbsent := h.Presence.State == relay.Offline || h.IsLost
		since := h.Presence.OfflineSince
		wasGivenTime := h.MarkedAt.After(since) && s.l.now().Sub(since) < h.Watch.After() // perhaps after its alert
		switch {
		case h.Presence.State == relay.Online || wasGivenTime || s.inherited.includes(h.MarkedAt):
		case isOpen && slices.Contains(s.ledger.AwayHosts, h.Key.String()):
			covered = append(covered, h)
		case settled && isAbsent:
			overdue, errOverdue := s.isOfflineFor(r, h, h.Watch.After())
			gathered, errGathered := s.isOfflineFor(r, h, h.Watch.After()+health.HostAway.AlertAfter)
			if err := cmp.Or(errOverdue, errGathered); err != nil {
				return err
			}
			if overdue {
				fresh, coversFresh = append(fresh, h), coversFresh || gathered
			}
		}
	}
	away := slices.Concat(fresh, covered)
	s.Hosts.Away, s.baselines.AwayHosts = len(away), nil
	if len(away) == 0 {
		if isOpen {
			s.describeReturn(watched)
		}
		return nil
	}
	names, err := s.describeAway(r, p, away)
	if err != nil {
		return err
	}
	c := health.HostAway.Because("", names)
	for _, h := range away {
		c.Since = earliest(c.Since, h.Presence.OfflineSince)
	}
	if coversFresh && len(fresh) > 0 {
		covered = away
		if isOpen { // an alert that bypasses the store would otherwise repeat at every check
			c.RepeatAt = s.l.now()
		}
	}
	if !settled { // a reminder waits, because its hosts may have returned meanwhile
		c.AlertAt = s.l.now().Add(health.CheckEvery)
	}
	for _, h := range covered {
		s.baselines.AwayHosts = append(s.baselines.AwayHosts, h.Key.String())
	}
	slices.Sort(s.baselines.AwayHosts)
	s.add(c)
	return nil
}

// isOfflineFor leaves out the relay's own outages, and the time before a restore.
func (s *survey) isOfflineFor(r store.Reader, h relay.WatchedHost, d time.Duration) (bool, error) {
	since, cutoff := cmp.Or(h.Presence.OfflineSince, h.MarkedAt), s.l.now().Add(-d)
	if since.After(cutoff) {
		return false, nil
	}
	cutoff, err := s.l.o.Relay.AbsenceCutoff(r, cutoff)
	return !since.After(cutoff), err
}

func (s *survey) describeAway(r store.Reader, p *relay.PresenceReader, hosts []relay.WatchedHost) (string, error) {
	names := make([]string, len(hosts))
	for i, h := range hosts[:min(len(hosts), maxNamedHosts)] {
		names[i] = labelHost(h.Name, h.Key)
		if h.Presence.State == relay.Offline {
			names[i] += " since " + display.Time(h.Presence.OfflineSince)
		}
		cause, err := s.explainAbsence(r, p, h)
		if err != nil {
			return "", err
		}
		if cause != "" {
			names[i] += " (" + cause + ")"
		}
	}
	return joinHosts(names, maxNamedHosts), nil
}

// explainAbsence returns "" unless the relay knows why a host does not pull.
func (s *survey) explainAbsence(r store.Reader, p *relay.PresenceReader, h relay.WatchedHost) (string, error) {
	if h.IsLost {
		return "a restore lost its enrolment, so name it by its key, " + h.Key.String(), nil
	}
	e, errEnrolment := r.Enrolment(h.Key)
	rekey, errRekey := p.LastRekey()
	unconfirmed, errConfirmed := p.IsUnconfirmed(e, rekey)
	_, errDenied := r.Denied(h.Key.Fingerprint(), e.ClientID, s.l.now())
	switch err := cmp.Or(errEnrolment, errRekey, errConfirmed, translateNotFound(errDenied, nil)); {
	case err != nil:
		return "", err
	case errDenied == nil:
		return "it is blocked", nil
	case unconfirmed:
		return "it has not confirmed the relay's new key", nil
	}
	return "", nil
}

// describeReturn names the returned hosts for the resolution of an open alert. The alert covers them until then.
func (s *survey) describeReturn(watched []relay.WatchedHost) {
	s.baselines.AwayHosts = s.ledger.AwayHosts
	var returned []string
	for _, h := range watched {
		if h.Presence.State == relay.Online && slices.Contains(s.ledger.AwayHosts, h.Key.String()) {
			returned = append(returned, labelHost(h.Name, h.Key))
		}
	}
	if len(returned) > 0 {
		s.endNotes[health.HostAway] = joinHosts(returned, maxNamedHosts) + display.Agree(len(returned), " is", " are") + " online again"
	}
}

func labelHost(name string, key wire.PublicKey) string {
	return fmt.Sprintf("%s (%s)", display.Line(name), key.Fingerprint())
}

// joinHosts lists up to limit names, and counts the others.
func joinHosts(names []string, limit int) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return strings.Join(names[:limit], ", ") + " and " + display.Plural(len(names)-limit, "more host")
}

// readOfflineSince returns the zero time unless the host is offline.
func (l *Local) readOfflineSince(r store.Reader, key wire.PublicKey) (time.Time, error) {
	e, err := r.Enrolment(key)
	if err != nil {
		return time.Time{}, translateNotFound(err, nil)
	}
	p, err := l.o.Relay.NewPresenceReader(r)
	if err != nil {
		return time.Time{}, err
	}
	presence, err := p.Presence(e)
	return presence.OfflineSince, err
}
