package health

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// standbyDelay is how long a follower leaves the alert for a failing store to the leader.
	// Without the store, it cannot know whether the leader has sent it.
	standbyDelay = 5 * time.Minute
	// settleTime is the least that a process waits for a condition that it has not seen, but whose
	// alert is open, as after a restart.
	settleTime = 30 * time.Second
	// replicaSettleTime replaces it for a reported condition of replicas. The operation may succeed
	// in one while another, in which it fails, is restarting.
	replicaSettleTime = 2 * time.Minute
	// eagerRetryTime is how long an unsent direct alert makes the checks more frequent.
	eagerRetryTime = 2 * time.Minute
)

// alerter decides when alerts are raised and resolved. Only Monitor.Check uses it.
//
// An alert normally goes into the store, where the dispatcher finds and sends it. That cannot
// report a failure of the store itself. A direct alert is one that this process passes straight
// to the channels instead, with Relay.SendDirect. A new alert is direct if it cannot be stored,
// or while any condition with Kind.BlocksAlerts is active, or if its own condition has that.
//
// Each way has its own ledger of open alerts. An open direct alert is also repeated and resolved
// directly, by this process, even if it is not the leader. Only one that waits for its operation to
// succeed moves to the store once that works again; see listHandovers. A direct alert has no delivery
// in the store, so unsent lists what to retry, and Memory passes the open ones to the next process.
type alerter struct {
	relay    Relay
	registry *Registry
	repeat   time.Duration // zero means repeatEvery

	stored Ledger // the store's, as last seen
	direct Ledger // for the alerts that this process sends without the store
	// unsent has the newest direct message of each alert, until every channel has it.
	unsent map[string]store.Alert
	// absentSince says when the condition of an alert ended. It is zero while that is present.
	absentSince map[string]time.Time
	// unconfirmed has the alerts that waited for a success in any process at the last check.
	unconfirmed map[string]bool
	// explainedAt says when another condition last explained each current episode.
	explainedAt map[key]time.Time
	// outage is the current episode of StoreFailing. The leader may change when it ends, so the
	// role at its beginning decides who alerts.
	outage struct {
		began   time.Time
		standby bool
	}
}

// situation is what one check knows.
type situation struct {
	Survey  // the last that succeeded
	now     time.Time
	own     []observation // without those that have NoAlert or NeverAlerts
	standby bool          // see Relay.IsStandby
}

// present returns the active conditions of this process and of its peers.
func (s situation) present() []Condition {
	list := slices.Clone(s.Peers)
	for _, o := range s.own {
		if o.active {
			list = append(list, o.Condition)
		}
	}
	return list
}

// blocksAlerts reports whether stored alerts may not be sent.
func (s situation) blocksAlerts() bool {
	return slices.ContainsFunc(s.own, func(o observation) bool { return o.active && o.BlocksAlerts })
}

// plan is the work of one check.
type plan struct {
	stored, direct Update
	next           time.Time // when more may be due; zero if nothing waits
}

// isDue reports whether a time has come. If not, it asks for a check at that time.
func (p *plan) isDue(at time.Time) bool {
	if !at.After(p.stored.now) {
		return true
	}
	if p.next.IsZero() || at.Before(p.next) {
		p.next = at
	}
	return false
}

func (a *alerter) makePlan(s situation) *plan {
	empty := Update{now: s.now, replica: s.Self, repeat: cmp.Or(a.repeat, repeatEvery)}
	p := &plan{stored: empty, direct: empty}
	blocked := s.blocksAlerts()
	a.trackEpisodes(s)
	for _, o := range s.own {
		at, alerts := a.alertTime(s, o)
		if !alerts || !p.isDue(at) {
			continue
		}
		switch {
		case a.direct.IsOpen(o.Condition):
			p.direct.raise = append(p.direct.raise, o)
		case !blocked && !o.BlocksAlerts: // such a fault may return before a stored alert is sent
			p.stored.raise = append(p.stored.raise, o)
		case !a.stored.IsOpen(o.Condition):
			p.direct.raise = append(p.direct.raise, o)
		}
	}
	a.planConfirmations(s, p)
	if !blocked {
		p.stored.adopt = a.listHandovers()
	}
	a.trackAbsence(s)
	p.direct.resolve = a.listEnded(s, a.direct, p)
	if s.Leader && !blocked {
		p.stored.resolve, p.stored.baselines = a.listEnded(s, a.stored, p), &s.Baselines
	}
	return p
}

// trackEpisodes updates explainedAt and outage.
func (a *alerter) trackEpisodes(s situation) {
	next := map[key]time.Time{}
	for _, o := range s.own {
		next[o.key()] = a.explainedAt[o.key()]
		if a.isExplained(s, o) {
			next[o.key()] = s.now
		}
		if o.Kind == StoreFailing && !o.began.Equal(a.outage.began) {
			a.outage.began, a.outage.standby = o.began, s.standby
		}
	}
	a.explainedAt = next
}

func (a *alerter) isOpen(c Condition) bool { return a.stored.IsOpen(c) || a.direct.IsOpen(c) }

// alertTime returns from when this process must have an alert open for o, if at all.
func (a *alerter) alertTime(s situation, o observation) (at time.Time, alerts bool) {
	leftToLeader := o.Shared && !s.Leader
	explainedAt := a.explainedAt[o.key()]
	if leftToLeader || explainedAt.Equal(s.now) {
		return at, false
	}
	if a.isOpen(o.Condition) {
		return o.AlertAt, o.active
	}
	at = o.began.Add(o.AlertAfter)
	if o.Kind == StoreFailing && a.outage.standby {
		at = o.began.Add(standbyDelay)
	}
	at = latest(at, o.AlertAt)
	if o.reported && o.Retried && o.failures < 2 {
		return at, false
	}
	if o.active {
		return at, true
	}
	// An intermittent fault may be absent at every check.
	key := o.alertKey()
	resolvedAt := latest(a.stored.Episodes[key].ResolvedAt, a.direct.Episodes[key].ResolvedAt)
	return at, !o.lastSeen.Before(at) && o.lastSeen.After(latest(resolvedAt, explainedAt))
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// isExplained reports whether the alert of another condition covers o on all of its channels.
func (a *alerter) isExplained(s situation, o observation) bool {
	return slices.ContainsFunc(s.own, func(cause observation) bool {
		mayBeStuck := o.BlocksAlerts && a.stored.IsOpen(cause.Condition) // in the store, unsent
		postponed := cause.AlertAt.After(s.now) && !a.isOpen(cause.Condition)
		wasBrief := !cause.active && cause.lastSeen.Sub(cause.began) < cause.AlertAfter && !a.isOpen(cause.Condition)
		if !cause.canCause(o.Kind) || mayBeStuck || postponed || wasBrief {
			return false
		}
		reached := a.relay.Channels(cause.alert(s.now))
		return !slices.ContainsFunc(a.relay.Channels(o.alert(s.now)), func(name string) bool { return !slices.Contains(reached, name) })
	})
}

// trackAbsence updates absentSince.
func (a *alerter) trackAbsence(s situation) {
	next := map[string]time.Time{}
	open := map[string]AlertedEpisode{}
	for _, l := range []Ledger{a.stored, a.direct} {
		for key := range l.Alerted {
			open[key], next[key] = l.Episodes[key], a.endOf(key, l.Episodes[key], s)
			if len(l.failingIn(key)) > 0 {
				next[key] = latest(next[key], s.now)
			}
		}
	}
	for _, o := range s.own { // it may have come and gone between two checks
		next[o.alertKey()] = latest(next[o.alertKey()], o.lastSeen)
	}
	present := s.present()
	for key, e := range open { // a cause may hide its consequence, which has then not ended
		kind := Lookup(e.ID)
		if slices.Contains(s.Unsettled, kind) || slices.ContainsFunc(present, func(c Condition) bool { return c.canCause(kind) }) {
			next[key] = time.Time{}
		}
	}
	for _, kind := range s.Unsettled { // an alert of 0.8.0 has no episode
		next[kind.If(true).alertKey()] = time.Time{}
	}
	for _, c := range present {
		next[c.alertKey()] = time.Time{}
	}
	a.absentSince = next
}

// adoptLedger takes the stored alerts from s, the survey after last, and decides which of them
// wait as after a restart. They do if a replica may return with its conditions.
func (a *alerter) adoptLedger(last, s Survey) {
	isGone := func(replica string) bool { return !slices.Contains(s.Replicas, replica) }
	justStarted := last.Self == ""
	allStayed := !justStarted && !slices.ContainsFunc(last.Replicas, isGone)
	for key := range s.Ledger.Alerted {
		_, wasOpen := a.stored.Alerted[key]
		switch {
		case !wasOpen && allStayed && !isGone(s.Ledger.Episodes[key].RaisedBy):
			// The condition was present since the last survey, even if it has already ended.
			a.absentSince[key] = time.Time{}
		case !slices.Equal(last.Replicas, s.Replicas):
			delete(a.absentSince, key)
		}
	}
	if justStarted {
		a.inheritAlerts(s.Ledger)
	}
	a.stored = s.Ledger
}

// endOf returns the time from which the absent condition of an open alert counts as ended.
func (a *alerter) endOf(key string, e AlertedEpisode, s situation) time.Time {
	since, seen := a.absentSince[key]
	switch {
	case !seen && e.Reported && len(s.Replicas) > 0:
		return s.now.Add(replicaSettleTime)
	case !seen:
		return s.now.Add(settleTime)
	case since.IsZero(), since.Sub(s.now) > replicaSettleTime: // the clock was set back
		return s.now
	}
	return since
}

// listEnded returns the open alerts of l that can be resolved.
func (a *alerter) listEnded(s situation, l Ledger, p *plan) (list []endedAlert) {
	for _, key := range slices.Sorted(maps.Keys(l.Alerted)) {
		if since := a.absentSince[key]; !since.IsZero() && p.isDue(since.Add(l.Episodes[key].holdTime())) {
			list = append(list, endedAlert{key: key, at: since, note: s.EndNotes[Lookup(l.Episodes[key].ID)]})
		}
	}
	return list
}

// isSent reports whether every channel has the newest direct message of an alert.
func (a *alerter) isSent(key string) bool {
	_, unsent := a.unsent[key]
	return !unsent
}

// sendDirect carries out the part of p that does not use the store, and retries what is unsent.
func (a *alerter) sendDirect(ctx context.Context, p *plan) {
	now := p.direct.now
	next, alerts, _ := p.direct.apply(a.direct)
	a.direct = next
	if a.unsent == nil {
		a.unsent = map[string]store.Alert{}
	}
	for _, raised := range alerts {
		kind, subject := alert.Topic(raised.Kind, raised.Subject)
		a.unsent[kind+" "+subject] = raised
	}
	for _, key := range slices.Sorted(maps.Keys(a.unsent)) {
		alert := a.unsent[key]
		if age := now.Sub(alert.At).Abs(); age >= repeatEvery || a.relay.SendDirect(ctx, alert) {
			delete(a.unsent, key)
		} else if age < eagerRetryTime {
			p.isDue(now.Add(retryEvery))
		}
	}
}

// stopsHeartbeat reports whether the operator must act and would not learn of it otherwise:
// a condition is critical, or it is a warning whose alert no channel can deliver.
func (a *alerter) stopsHeartbeat(s situation) bool {
	present := s.present()
	works := func(channel string) bool {
		return !slices.ContainsFunc(present, func(c Condition) bool { return c.Kind == ChannelFailing && c.Subject == channel })
	}
	return slices.ContainsFunc(present, func(c Condition) bool {
		if c.Severity == Critical {
			return true
		}
		mustArrive := c.Severity == Warning && !c.HostCaused && c.Kind != HeartbeatURL
		return mustArrive && a.isOpen(c) && !slices.ContainsFunc(a.relay.Channels(c.alert(s.now)), works)
	})
}
