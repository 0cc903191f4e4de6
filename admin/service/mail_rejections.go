package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const listRejections = "rejections"

// rejectionRow is a rejection with its cursor.
type rejectionRow struct {
	relay.Rejection
	cursor cursor
}

func (a rejectionRow) compare(b rejectionRow) int {
	return cmp.Or(cmp.Compare(b.cursor.At, a.cursor.At), cmp.Compare(a.cursor.Name, b.cursor.Name))
}

// Rejections implements [admin.API].
func (l *Local) Rejections(ctx context.Context, f admin.RejectionFilter) (page admin.Page[admin.Rejection], err error) {
	if f.Kind != "" && !slices.Contains(relay.RefusedReasons, f.Kind) {
		return page, fmt.Errorf("%w: kind must be one of %s", errkind.ErrBadRequest, strings.Join(relay.RefusedReasons, ", "))
	}
	totals, err := l.o.Relay.Rejections(ctx)
	if err != nil {
		return page, err
	}
	totals = slices.DeleteFunc(totals, func(x relay.Rejection) bool { return x.LastAt.Before(f.Since) })
	list := make([]rejectionRow, len(totals))
	for i, x := range totals {
		name := wire.HashHex(slices.Concat(x.Sender[:], x.Target[:], []byte(x.TargetName+" "+x.Reason)))
		list[i] = rejectionRow{x, cursor{List: listRejections, At: max(x.LastAt.UnixMilli(), 0), Name: name}}
	}
	slices.SortFunc(list, rejectionRow.compare)
	return l.readList(ctx, f.Paging, listRejections, func(snap *snapshot) rowSource[rejectionRow, admin.Rejection] {
		return rowSource[rejectionRow, admin.Rejection]{
			read: func(after cursor, each func(rejectionRow) bool) error {
				eachAfter(list, after.resumeAfter(rejectionRow{cursor: after}), rejectionRow.compare, each)
				return nil
			},
			render:   func(r rejectionRow) (admin.Rejection, bool, error) { return snap.matchRejection(r.Rejection, f) },
			cursorOf: func(r rejectionRow) cursor { return r.cursor },
		}
	})
}

func (snap *snapshot) matchRejection(x relay.Rejection, f admin.RejectionFilter) (view admin.Rejection, ok bool, err error) {
	if view, err = snap.rejectionView(x); err != nil {
		return view, false, err
	}
	if f.Kind != "" && view.Kind != f.Kind {
		return view, false, nil
	}
	if ok, err = snap.matchesFilterKey(f.Sender, x.Sender, ""); !ok {
		return view, false, err
	}
	ok, err = snap.matchesFilterKey(f.Target, x.Target, x.TargetName)
	return view, ok, err
}

// matchesFilterKey reports whether the host that has or had the key filter is the one with
// the given key or name. The zero filter matches every host.
func (snap *snapshot) matchesFilterKey(filter, key wire.PublicKey, name string) (bool, error) {
	if filter.IsZero() {
		return true, nil
	}
	wanted, errWanted := snap.currentHost(filter)
	host, errHost := snap.currentHost(key)
	if err := cmp.Or(errWanted, errHost); err != nil {
		return false, err
	}
	hasName := name != "" && strings.EqualFold(name, wanted.Name)
	return host == wanted || hasName, nil
}

func (snap *snapshot) rejectionView(x relay.Rejection) (r admin.Rejection, err error) {
	r = admin.Rejection{Route: admin.Route{TargetName: x.TargetName}, Kind: x.Kind(), Reason: x.Reason, Count: x.Count, FirstAt: x.FirstAt, LastAt: x.LastAt, LastID: x.LastID}
	if r.Sender, err = snap.currentHost(x.Sender); err != nil {
		return r, err
	}
	if !x.Target.IsZero() {
		if r.Target, err = snap.hostView(x.Target); err != nil {
			return r, err
		}
	}
	if !x.Cause.IsZero() {
		r.Cause = &admin.Host{}
		*r.Cause, err = snap.hostView(x.Cause)
	}
	return r, err
}
