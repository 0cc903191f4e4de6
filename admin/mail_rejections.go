package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rejection counts rejected items. Its target has the key that the sender used, which
// may be a former one.
type Rejection struct {
	Route
	Kind    string    `json:"kind"`            // one of relay.RefusedReasons
	Reason  string    `json:"reason"`          // as the sender received it
	Cause   *Host     `json:"cause,omitempty"` // in a trace, the other target that caused the rejection
	Count   int64     `json:"count"`           // includes retries
	FirstAt time.Time `json:"first_at"`
	LastAt  time.Time `json:"last_at"`
	LastID  string    `json:"last_id,omitempty"` // ID of the last rejected item
}

// RejectionFilter selects rejections. A host matches under any of its keys.
type RejectionFilter struct {
	Paging
	Sender wire.PublicKey `json:"sender,omitzero"`
	Target wire.PublicKey `json:"target,omitzero"`
	Kind   string         `json:"kind,omitempty"`
	Since  time.Time      `json:"since,omitzero"` // last rejected at or after this time; Count includes earlier items
}

// RejectionSummary sums up the list of rejections.
type RejectionSummary struct {
	Count  int64     `json:"count"`
	LastAt time.Time `json:"last_at,omitzero"`
}

const listRejections = "rejections"

// rejectionRow is a rejection with its cursor.
type rejectionRow struct {
	relay.Rejection
	cursor cursor
}

func (a rejectionRow) compare(b rejectionRow) int {
	return cmp.Or(cmp.Compare(b.cursor.At, a.cursor.At), cmp.Compare(a.cursor.Name, b.cursor.Name))
}

// Rejections implements [API].
func (l *Local) Rejections(ctx context.Context, f RejectionFilter) (page Page[Rejection], err error) {
	if f.Kind != "" && !slices.Contains(relay.RefusedReasons, f.Kind) {
		return page, fmt.Errorf("%w: kind must be one of %s", ErrBadRequest, strings.Join(relay.RefusedReasons, ", "))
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
	return readList(ctx, l, f.Paging, listRejections, func(snap *snapshot) rowSource[rejectionRow, Rejection] {
		return rowSource[rejectionRow, Rejection]{
			read: func(after cursor, each func(rejectionRow) bool) error {
				eachAfter(list, resumeAfter(after, rejectionRow{cursor: after}), rejectionRow.compare, each)
				return nil
			},
			render:   func(r rejectionRow) (Rejection, bool, error) { return snap.matchRejection(r.Rejection, f) },
			cursorOf: func(r rejectionRow) cursor { return r.cursor },
		}
	})
}

func (snap *snapshot) matchRejection(x relay.Rejection, f RejectionFilter) (view Rejection, ok bool, err error) {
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

func (snap *snapshot) rejectionView(x relay.Rejection) (r Rejection, err error) {
	r = Rejection{Route: Route{TargetName: x.TargetName}, Kind: x.Kind(), Reason: x.Reason, Count: x.Count, FirstAt: x.FirstAt, LastAt: x.LastAt, LastID: x.LastID}
	if r.Sender, err = snap.currentHost(x.Sender); err != nil {
		return r, err
	}
	if !x.Target.IsZero() {
		if r.Target, err = snap.hostView(x.Target); err != nil {
			return r, err
		}
	}
	if !x.Cause.IsZero() {
		r.Cause = &Host{}
		*r.Cause, err = snap.hostView(x.Cause)
	}
	return r, err
}
