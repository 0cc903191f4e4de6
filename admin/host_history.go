package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// HostHistory describes a host across all its keys.
type HostHistory struct {
	Rotations   []FormerKey `json:"rotations,omitempty"`    // newest first
	FormerNames []string    `json:"former_names,omitempty"` // sorted, in lower case
	SentItems   int64       `json:"sent_items"`             // sent by the host, and still queued or held
	// Namesakes are the other pending and approved keys with the name that was resolved.
	Namesakes []relay.JoinRequest `json:"namesakes,omitempty"`
}

// FormerKey is a key that a host has rotated away from, with the name that it had then.
type FormerKey struct {
	Host
	RotatedAt time.Time `json:"rotated_at,omitzero"` // zero if the rotation was only published
}

// HistoryOrZero returns e.History, or an empty history if that is nil.
func (e Enrolment) HistoryOrZero() HostHistory { return *cmp.Or(e.History, &HostHistory{}) }

// IsRevoked reports whether the key is revoked and has no successor.
func (e Enrolment) IsRevoked() bool { return !e.RevokedAt.IsZero() && e.RotatedTo.Key.IsZero() }

// HistoryFields returns the host's history as labels and untrusted texts.
func (e Enrolment) HistoryFields(formatTime func(time.Time) string) (fields [][2]string) {
	h := e.HistoryOrZero()
	if h.SentItems > 0 {
		fields = append(fields, [2]string{"sent mail", display.Plural(h.SentItems, "item") + " queued or held"})
	}
	if len(h.FormerNames) > 0 {
		fields = append(fields, [2]string{"former names", strings.Join(h.FormerNames, ", ")})
	}
	if !e.RotatedTo.Key.IsZero() {
		fields = append(fields, [2]string{"rotated to", e.RotatedTo.Fingerprint})
	}
	for _, k := range h.Rotations {
		fields = append(fields, [2]string{"former key", k.Fingerprint + ", rotated " + formatTime(k.RotatedAt)})
	}
	return fields
}

// detailedView is enrolmentView with the host's history, which costs too much for a list.
func (snap *snapshot) detailedView(e store.Enrolment) (Enrolment, error) {
	view, errView := snap.enrolmentView(e)
	keys, errKeys := relay.HostKeys(snap.Reader, e.Key)
	departure, _, errLeft := relay.ReadDeparture(snap.Reader, e.Key)
	if err := cmp.Or(errView, errKeys, errLeft); err != nil {
		return view, err
	}
	view.LeftAt = departure.LeftAt
	snap.prefetchEach(keys, func(key wire.PublicKey) {
		_, _ = relay.FormerNames(snap.Reader, key)
		_, _ = snap.findEnrolment(key)
		_ = snap.SharesOf(key, wire.PublicKey{}, skipShare)
	})
	var h HostHistory
	for i, key := range keys {
		names, errNames := relay.FormerNames(snap.Reader, key)
		row, errRow := snap.findEnrolment(key)
		errShares := snap.SharesOf(key, wire.PublicKey{}, func(_ wire.PublicKey, u store.Usage) bool { h.SentItems += u.Items; return true })
		if err := cmp.Or(errNames, errRow, errShares); err != nil {
			return view, err
		}
		row = cmp.Or(row, &store.Enrolment{})
		if i > 0 {
			h.Rotations = append(h.Rotations, FormerKey{newHost(key, row), row.RevokedAt})
		}
		h.FormerNames = append(append(h.FormerNames, names...), wire.FoldName(row.Name))
	}
	slices.Sort(h.FormerNames)
	h.FormerNames = slices.DeleteFunc(slices.Compact(h.FormerNames), func(name string) bool { return name == "" || name == wire.FoldName(e.Name) })
	if len(h.Rotations) > 0 || len(h.FormerNames) > 0 || h.SentItems > 0 {
		view.History = &h
	}
	return view, nil
}
