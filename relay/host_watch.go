package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MinWatchAfter is the shortest time for which a watched host may be offline without an alert, and the default.
const MinWatchAfter = 10 * time.Minute

const (
	maxWatchAfter = 365 * 24 * time.Hour
	maxWatches    = 1000 // each check reads them all
)

// Watch marks a host that should always be online.
type Watch struct {
	AfterSeconds int64 `json:"after_seconds"` // how long it may be offline
}

// storedWatch is the value of a state.PolicyWatch. Its JSON is a stored format.
type storedWatch struct {
	Watch
	Name string `json:"name"` // for when a restore has lost the enrolment
}

// After returns how long the host may be offline.
func (w Watch) After() time.Duration { return time.Duration(w.AfterSeconds) * time.Second }

// ReadWatch returns a host's mark, or the zero Watch if it has none.
func ReadWatch(v store.Reader, key wire.PublicKey) (Watch, error) {
	w, _, err := readPolicy[Watch](v, state.PolicyWatch, key.String())
	return w, err
}

// SetWatch marks the host that has or had key, or removes its mark if w is zero. It returns [ErrBadAction] for
// an invalid time, and [store.ErrNotFound] if it should mark a host that is not live.
func (r *Control) SetWatch(ctx context.Context, key wire.PublicKey, w Watch, act Action) (changed bool, err error) {
	inRange := w.AfterSeconds >= int64(MinWatchAfter.Seconds()) && w.AfterSeconds <= int64(maxWatchAfter.Seconds())
	if w != (Watch{}) && !inRange {
		return false, fmt.Errorf("%w: the time before the alert must be %s to %s", ErrBadAction, display.Approx(MinWatchAfter), display.Approx(maxWatchAfter))
	}
	op := "watch"
	if w == (Watch{}) {
		op = "unwatch"
	}
	err = r.runAdminAction(ctx, op, act, func(tx *txn, entry *actionEntry) (bool, error) {
		key, err := tx.CurrentKey(key)
		if err != nil {
			return false, err
		}
		e, errEnrolment := liveEnrolment(tx, key, fmt.Errorf("%w: the host %s is not enrolled, or was revoked: see agentmbx relay admin hosts", store.ErrNotFound, key.Fingerprint()))
		stored, errWatch := tx.Policy(state.PolicyWatch, key.String())
		if w == (Watch{}) {
			errEnrolment = ignoreNotFound(errEnrolment)
		}
		if err := cmp.Or(errEnrolment, ignoreNotFound(errWatch)); err != nil {
			return false, err
		}
		isMarked := errWatch == nil
		if isMarked {
			was, malformed := decodePolicy[Watch](stored)
			changed = w != was || malformed != nil
		} else {
			changed = w != (Watch{})
		}
		if !changed {
			return false, nil
		}
		entry.Host = &hostEntry{key, key.Fingerprint(), e.Name}
		if w == (Watch{}) {
			return true, tx.removePolicy(state.PolicyWatch, key.String())
		}
		if !isMarked {
			if err := checkWatchLimit(tx); err != nil {
				return false, err
			}
		}
		entry.Change = w
		return true, tx.setPolicy(state.PolicyWatch, key.String(), storedWatch{w, e.Name})
	})
	return changed && err == nil, err
}

func checkWatchLimit(v store.Reader) error {
	list, err := listWatches(v)
	if len(list) >= maxWatches {
		return fmt.Errorf("%w: %d hosts are already watched: remove a mark with agentmbx relay admin hosts unwatch NAME", ErrBadAction, maxWatches)
	}
	return err
}

// endWatch removes a host's mark, if it has one. It does not decode the mark, which must not prevent a revocation.
func (tx *txn) endWatch(key wire.PublicKey) error {
	if _, err := tx.Policy(state.PolicyWatch, key.String()); err != nil {
		return ignoreNotFound(err)
	}
	return tx.removePolicy(state.PolicyWatch, key.String())
}

// WatchedHost is a host with a mark.
type WatchedHost struct {
	Key      wire.PublicKey
	Name     string // for an online host, as it was when the mark was set
	IsLost   bool   // a restore has lost its enrolment, and it has not enrolled again
	Watch    Watch
	MarkedAt time.Time
	Presence Presence
}

func listWatches(v store.Reader) (list []WatchedHost, _ error) {
	var malformed error
	err := v.Policies(state.PolicyWatch, "", func(p store.Policy) bool {
		key, errKey := wire.ParsePublicKey(p.Subject)
		w, errValue := decodePolicy[storedWatch](p)
		list, malformed = append(list, WatchedHost{Key: key, Name: w.Name, Watch: w.Watch, MarkedAt: p.ChangedAt}), cmp.Or(errKey, errValue)
		return malformed == nil
	})
	return list, cmp.Or(err, malformed)
}

// Watched returns the live and the lost hosts that have a mark, in the order of their keys.
func (p *PresenceReader) Watched() ([]WatchedHost, error) {
	list, err := listWatches(p.v)
	if err != nil {
		return nil, err
	}
	store.PrefetchEach(p.v, list, func(h WatchedHost) { _, _ = p.addPresence(h) })
	for i := range list {
		if list[i], err = p.addPresence(list[i]); err != nil {
			return nil, err
		}
	}
	// A revocation that a merge or 0.12.0 has made leaves the mark in place.
	return slices.DeleteFunc(list, func(h WatchedHost) bool { return h.Presence.State == "" }), nil
}

// addPresence reads nothing for a host that is pulling from this process.
func (p *PresenceReader) addPresence(h WatchedHost) (WatchedHost, error) {
	if row, known := p.r.presence.Recent(h.Key); known && row.Online {
		h.Presence = Presence{State: Online, Version: row.Version}
		return h, nil
	}
	e, err := p.v.Enrolment(h.Key)
	if errors.Is(err, store.ErrNotFound) {
		_, hasEnded, err := accountOfKey(p.v, h.Key)
		if !hasEnded {
			h.IsLost, h.Presence.State = true, PresenceUnknown
		}
		return h, err
	}
	if err != nil {
		return h, err
	}
	h.Name = e.Name
	h.Presence, err = p.Presence(e)
	return h, err
}
