package service

import (
	"cmp"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// detailedView is enrolmentView with the host's history, which costs too much for a list.
func (snap *snapshot) detailedView(e store.Enrolment) (admin.Enrolment, error) {
	view, errView := snap.enrolmentView(e)
	keys, errKeys := relay.HostKeys(snap.Reader, e.Key)
	departure, _, errLeft := relay.ReadDeparture(snap.Reader, e.Key)
	if err := cmp.Or(errView, errKeys, errLeft); err != nil {
		return view, err
	}
	view.LeftAt = departure.LeftAt
	store.PrefetchEach(snap, keys, func(key wire.PublicKey) {
		_, _ = relay.FormerNames(snap.Reader, key)
		_, _ = snap.findEnrolment(key)
		_ = snap.SharesOf(key, wire.PublicKey{}, skipShare)
	})
	var h admin.HostHistory
	for i, key := range keys {
		names, errNames := relay.FormerNames(snap.Reader, key)
		row, errRow := snap.findEnrolment(key)
		errShares := snap.SharesOf(key, wire.PublicKey{}, func(_ wire.PublicKey, u store.Usage) bool { h.SentItems += u.Items; return true })
		if err := cmp.Or(errNames, errRow, errShares); err != nil {
			return view, err
		}
		row = cmp.Or(row, &store.Enrolment{})
		if i > 0 {
			h.Rotations = append(h.Rotations, admin.FormerKey{Host: newHost(key, row), RotatedAt: row.RevokedAt})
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
