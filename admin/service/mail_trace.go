package service

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Bounds on the cost of a trace.
const (
	maxTraced   = 1024   // limit on copies and on receipts; equals an item's maximum targets
	maxPosition = 10_000 // queued items counted, over all copies; the default queue limit
)

// Trace implements [admin.API].
func (l *Local) Trace(ctx context.Context, q admin.TraceQuery) (admin.Trace, error) {
	id := strings.TrimSpace(q.ID)
	if upper := strings.ToUpper(id); wire.ValidID(upper) {
		return l.traceExact(ctx, upper)
	}
	if !wire.ValidItemID(id) {
		return admin.Trace{}, fmt.Errorf("%w: id must be a message ID or its start, of at most %d characters", errkind.ErrBadRequest, wire.MaxItemID)
	}
	t, err := l.traceExact(ctx, id)
	if err != nil || t.Found() {
		return t, err
	}
	if id, err = l.completeID(ctx, id); err != nil {
		return admin.Trace{}, err
	}
	if id == t.ID {
		return t, nil
	}
	return l.traceExact(ctx, id)
}

func (l *Local) traceExact(ctx context.Context, id string) (admin.Trace, error) {
	t := admin.Trace{ID: id}
	rejections, err := l.o.Relay.RejectedItems(ctx, func(id string) bool { return id == t.ID || recipientOf(id, t.ID) != "" })
	if err != nil {
		return t, err
	}
	err = l.view(ctx, func(snap *snapshot) error { return snap.fillTrace(&t, rejections) })
	return t, err
}

// recipientOf returns the mailbox in the ID of a receipt for msg, or "" for any other ID.
func recipientOf(id, msg string) string {
	rest, ok := strings.CutPrefix(id, "receipt:")
	if !ok || !strings.HasPrefix(rest, msg) {
		return ""
	}
	if parts := strings.Split(rest[len(msg):], ":"); len(parts) == 3 && parts[0] == "" {
		return parts[1]
	}
	return ""
}

func (snap *snapshot) fillTrace(t *admin.Trace, rejections []relay.Rejection) (err error) {
	copies, errCopies := snap.Copies(t.ID, maxTraced+1)
	receipts, errReceipts := snap.CopiesWithPrefix("receipt:"+t.ID+":", maxTraced+1)
	notices, errNotices := snap.CopiesWithPrefix("expired:"+t.ID+":", maxTraced)
	if err := cmp.Or(errCopies, errReceipts, errNotices); err != nil {
		return err
	}
	t.Truncated = max(len(copies), len(receipts), len(rejections)) > maxTraced
	copies = append(copies[:min(len(copies), maxTraced)], receipts[:min(len(receipts), maxTraced)]...)

	var items []admin.TracedItem
	for _, c := range copies {
		it, err := snap.tracedCopy(c, notices)
		if err != nil {
			return err
		}
		items = append(items, it)
	}
	for _, x := range rejections[:min(len(rejections), maxTraced)] {
		if items, err = snap.addRejection(items, x); err != nil {
			return err
		}
	}
	if err := snap.addPositions(items); err != nil {
		return err
	}
	slices.SortFunc(items, func(a, b admin.TracedItem) int {
		return cmp.Or(cmp.Compare(a.From(), b.From()), bytes.Compare(a.Sender.Key[:], b.Sender.Key[:]), cmp.Compare(a.To(), b.To()),
			bytes.Compare(a.Target.Key[:], b.Target.Key[:]), a.AcceptedAt.Compare(b.AcceptedAt), cmp.Compare(a.ID, b.ID))
	})
	t.Targets, t.Receipts = []admin.TracedItem{}, []admin.TracedItem{}
	for _, it := range items {
		it.Detail = describeState(it, snap.now)
		if it.ID == t.ID {
			t.Targets = append(t.Targets, it)
		} else if it.Recipient = recipientOf(it.ID, t.ID); it.Recipient != "" {
			t.Receipts = append(t.Receipts, it)
		}
	}
	if len(t.Targets) > 0 {
		t.Diagnosis = diagnoseWorstCopy(*t, snap.now)
	} else {
		t.Diagnosis, err = snap.diagnoseMissing(*t, notices)
	}
	return err
}

// tracedItem fills in the hosts of an item and the state of its target.
func (snap *snapshot) tracedItem(id string, sender, target wire.PublicKey) (it admin.TracedItem, err error) {
	it.ID = id
	if it.Sender, err = snap.currentHost(sender); err != nil || target.IsZero() {
		return it, err
	}
	if it.Target, err = snap.currentHost(target); err != nil {
		return it, err
	}
	it.TargetState = targetNotEnrolled
	e, err := snap.findEnrolment(it.Target.Key)
	if e == nil {
		return it, err
	}
	host, err := snap.enrolmentView(*e)
	it.TargetLastSeen, it.TargetOfflineSince = host.LastSeen, host.OfflineSince
	switch {
	case !e.Live():
		it.TargetState = admin.StateRevoked
	case host.Denial != nil, host.AccountBlocked:
		it.TargetState = admin.StateBlocked
	case host.SessionOver:
		it.TargetState = targetSignedOut
	default:
		it.TargetState = admin.StateLive
	}
	return it, err
}

// Values of TargetState besides the states of enrolments.
const (
	targetNotEnrolled = "not enrolled"
	targetSignedOut   = "signed out"
)

func (snap *snapshot) tracedCopy(c store.Copy, notices []store.Copy) (admin.TracedItem, error) {
	it, err := snap.tracedItem(c.ItemID, c.Sender, c.Target)
	if err != nil {
		return it, err
	}
	it.State, it.AcceptedAt, it.Dropped, it.DroppedAt = c.State, c.AcceptedAt, c.Dropped, c.DroppedAt
	if c.State == store.CopyQueued || c.State == store.CopyHeld {
		stored, err := snap.findItem(relay.ItemRef{Target: c.Target, Seq: c.Seq})
		if err != nil {
			return it, err
		}
		it.Seq, it.ExpiresAt, it.Held = c.Seq, stored.ExpiresAt, stored.Held
	}
	if len(notices) == 0 || c.State == store.CopyQueued || c.State == store.CopyAcked {
		return it, nil
	}
	id := wire.ExpiryNotice{ItemID: c.ItemID, Target: c.Target}.ID()
	for _, n := range notices {
		if n.ItemID != id || n.AcceptedAt.Before(c.AcceptedAt) {
			continue
		}
		notified, err := snap.currentHost(n.Target)
		if err != nil {
			return it, err
		}
		if notified == it.Sender {
			it.Notice, it.Dropped = n.State, c.State != store.CopyHeld
		}
	}
	return it, nil
}

func (snap *snapshot) tracedRejection(x relay.Rejection) (admin.TracedItem, error) {
	it, errItem := snap.tracedItem(x.ItemID, x.Sender, x.Target)
	view, errView := snap.rejectionView(x)
	it.State, it.TargetName, it.Rejection = admin.StateRejected, x.TargetName, &view
	return it, cmp.Or(errItem, errView)
}

// addRejection attaches a rejection to the items that it is about, or adds one.
// Rejections must be added newest first.
func (snap *snapshot) addRejection(items []admin.TracedItem, x relay.Rejection) ([]admin.TracedItem, error) {
	it, err := snap.tracedRejection(x)
	if err != nil {
		return nil, err
	}
	attached := false
	for i := range items {
		if other := &items[i]; other.Sender == it.Sender && other.ID == it.ID && mayShareTarget(it.Route, other.Route) {
			other.Rejection, attached = cmp.Or(other.Rejection, it.Rejection), true
		}
	}
	if attached {
		return items, nil
	}
	return append(items, it), nil
}

// mayShareTarget reports whether r's target, which a rejected push may have named only in part,
// can be that of other.
func mayShareTarget(r admin.Route, other admin.Route) bool {
	if !r.Target.Key.IsZero() {
		return r.Target == other.Target
	}
	return r.TargetName == "" || strings.EqualFold(r.TargetName, other.To())
}

// addPositions divides maxPosition among the queued items.
func (snap *snapshot) addPositions(items []admin.TracedItem) error {
	var queued []*admin.TracedItem
	for i := range items {
		if items[i].State == store.CopyQueued {
			queued = append(queued, &items[i])
		}
	}
	for _, it := range queued {
		limit := max(maxPosition/len(queued), 100)
		before, err := snap.QueuedBefore(it.Target.Key, it.Seq, limit)
		if err != nil {
			return err
		}
		it.Position, it.PositionCapped = before+1, before == limit
	}
	return nil
}
