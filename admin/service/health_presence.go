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
	return s.checkWatched(r, watched, p.IsSettled())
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
// host. A host that the alert covers stays away until it is online, whatever happens to the relay.
func (s *survey) checkWatched(r store.Reader, watched []relay.WatchedHost, settled bool) error {
	isOpen := s.ledger.IsOpen(health.HostAway.If(true))
	var fresh, covered []relay.WatchedHost
	coversFresh := !isOpen // the first alert waits by itself
	slices.SortFunc(watched, byLongestOffline)
	for _, h := range watched {
		switch {
		case h.Presence.State == relay.Online || s.inherited.includes(h.MarkedAt):
		case isOpen && slices.Contains(s.ledger.AwayHosts, h.Key.String()):
			covered = append(covered, h)
		case settled && h.Presence.State == relay.Offline:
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
		return s.describeReturn(r, isOpen, watched)
	}
	c := health.HostAway.Because("", describeAway(away))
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
	since := s.l.now().Add(-d)
	if h.Presence.OfflineSince.After(since) {
		return false, nil
	}
	since, err := s.l.o.Relay.AbsenceCutoff(r, since)
	return !h.Presence.OfflineSince.After(since), err
}

func describeAway(hosts []relay.WatchedHost) string {
	var names []string
	for _, h := range hosts {
		name := labelHost(h.Name, h.Key)
		if h.Presence.State == relay.Offline {
			name += " since " + display.Time(h.Presence.OfflineSince)
		}
		names = append(names, name)
	}
	return joinHosts(names, maxNamedHosts)
}

// describeReturn says what has become of the hosts of an open alert, which stay covered until it is resolved.
func (s *survey) describeReturn(r store.Reader, isOpen bool, watched []relay.WatchedHost) error {
	if !isOpen {
		return nil
	}
	s.baselines.AwayHosts = s.ledger.AwayHosts
	var returned []string
	for _, h := range watched {
		if h.Presence.State != relay.Online || !slices.Contains(s.ledger.AwayHosts, h.Key.String()) {
			continue
		}
		e, err := r.Enrolment(h.Key)
		if err != nil {
			return translateNotFound(err, nil)
		}
		returned = append(returned, labelHost(e.Name, e.Key))
	}
	if len(returned) > 0 {
		s.endNotes[health.HostAway] = joinHosts(returned, maxNamedHosts) + display.Agree(len(returned), " is", " are") + " online again"
	}
	return nil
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
