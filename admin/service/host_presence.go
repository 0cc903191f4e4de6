package service

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// SetWatch implements [admin.API].
func (l *Local) SetWatch(ctx context.Context, a admin.WatchAction) (admin.HostResult, error) {
	if err := validateHostAction(a.HostAction, reasonOptional); err != nil {
		return admin.HostResult{}, err
	}
	changed, err := l.o.Relay.SetWatch(ctx, a.Key, a.Watch, a.ForRelay(a.DryRun))
	if err != nil {
		return admin.HostResult{}, translateError(err)
	}
	l.monitor.Wake()
	return l.hostResult(ctx, a.HostAction, changed)
}

// presenceReader returns the snapshot's reader of presence. It keeps none after an error, because a prefetch fails at first.
func (snap *snapshot) presenceReader() (*relay.PresenceReader, error) {
	if snap.presence != nil {
		return snap.presence, nil
	}
	p, err := snap.relay.NewPresenceReader(snap.Reader)
	if err == nil {
		snap.presence = p
	}
	return p, err
}

// presenceOf returns the presence of a host. e is nil for a key that is not enrolled.
func (snap *snapshot) presenceOf(e *store.Enrolment) (relay.Presence, error) {
	p, err := snap.presenceReader()
	if e == nil || err != nil {
		return relay.Presence{}, err
	}
	return p.Presence(*e)
}

// lastRekey is [relay.PresenceReader.LastRekey].
func (snap *snapshot) lastRekey() (time.Time, error) {
	p, err := snap.presenceReader()
	if err != nil {
		return time.Time{}, err
	}
	return p.LastRekey()
}

// matchesPresence applies the fields of a filter that select only live hosts.
func (snap *snapshot) matchesPresence(f admin.EnrolmentFilter, e store.Enrolment) (bool, error) {
	if f.Watched {
		if w, err := relay.ReadWatch(snap.Reader, e.Key); w == (relay.Watch{}) || !e.Live() {
			return false, err
		}
	}
	if f.Unconfirmed {
		if unconfirmed, err := snap.presence.IsUnconfirmed(e, snap.rekey); !unconfirmed || err != nil {
			return false, err
		}
	}
	if f.Presence == "" && f.Version == "" {
		return true, nil
	}
	p, err := snap.presenceOf(&e)
	inState := f.Presence == "" || f.Presence == p.State
	return inState && matchesVersion(p.Version, f.Version), err
}

// matchesVersion reports whether wanted is "", the whole version, or its first parts.
func matchesVersion(version, wanted string) bool {
	rest, isStart := strings.CutPrefix(strings.TrimPrefix(version, "v"), strings.TrimPrefix(wanted, "v"))
	endsPart := wanted == "" || rest == "" || strings.ContainsAny(rest[:1], ".+- ")
	return isStart && endsPart
}

// awayQueues is how many of the oldest queues an overview examines for offline hosts.
const awayQueues = 4 * topQueues

// listAway returns Overview.Away.
func (snap *snapshot) listAway() ([]admin.AwayHost, error) {
	p, err := snap.presenceReader()
	if err != nil {
		return nil, err
	}
	watched, err := p.Watched()
	if err != nil {
		return nil, err
	}
	watched = slices.DeleteFunc(watched, func(h relay.WatchedHost) bool { return h.Presence.State != relay.Offline })
	slices.SortFunc(watched, byLongestOffline)
	list := []admin.AwayHost{}
	for _, h := range watched[:min(len(watched), topQueues)] {
		q, err := snap.Queue(h.Key)
		if err != nil {
			return nil, err
		}
		list = append(list, admin.AwayHost{Host: newHost(h.Key, &store.Enrolment{Name: h.Name}), Presence: h.Presence, Watch: h.Watch, Items: q.Items - q.Held.Items})
	}
	return snap.addWaitingHosts(list)
}

// addWaitingHosts fills list with the offline hosts whose mail has waited longest.
func (snap *snapshot) addWaitingHosts(list []admin.AwayHost) ([]admin.AwayHost, error) {
	queues, _, err := readBatch(awayQueues, func(each func(store.Queue) bool) error { return snap.Queues(store.ByOldest, nil, each) })
	if err != nil {
		return nil, err
	}
	for _, q := range queues {
		if len(list) == topQueues {
			break
		}
		e, errEnrolment := snap.findEnrolment(q.Target)
		presence, errPresence := snap.presenceOf(e)
		if err := cmp.Or(errEnrolment, errPresence); err != nil {
			return nil, err
		}
		isListed := slices.ContainsFunc(list, func(h admin.AwayHost) bool { return h.Key == q.Target })
		if presence.State == relay.Offline && !isListed {
			list = append(list, admin.AwayHost{Host: newHost(q.Target, e), Presence: presence, Items: q.Items - q.Held.Items})
		}
	}
	return list, nil
}

func byLongestOffline(a, b relay.WatchedHost) int {
	return cmp.Or(a.Presence.OfflineSince.Compare(b.Presence.OfflineSince), cmp.Compare(a.Name, b.Name))
}
