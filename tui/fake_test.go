package tui

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// clock is the fixed start time of the tests.
var clock = time.Date(2026, 3, 4, 15, 6, 7, 0, time.UTC)

// errDisconnected simulates an unreachable relay.
var errDisconnected = errors.New("no relay is running on this store")

func isDisconnected(err error) bool { return errors.Is(err, errDisconnected) }

// fakeService is an in-memory admin.API that serves its fields and records writes. Its
// methods are safe for concurrent use. A test that changes fields while the program runs
// must hold mu.
type fakeService struct {
	admin.API // nil, for the writes that the tests of a real relay cover

	mu        sync.Mutex
	err       error    // returned by every call
	calls     []string // the writes, as "hold 2 by cli:test: why"
	callCount int      // reads and writes
	nextID    int64

	overview       admin.Overview
	queues         []admin.Queue
	shares         map[wire.PublicKey][]admin.Share
	items          []admin.Item
	enrolments     []admin.Enrolment
	lists          []admin.SenderList
	denials        []admin.Denial
	quarantine     []admin.Quarantined
	deliveries     []admin.Delivery // newest first
	poison         []evidence.Row   // newest first
	jobs           []jobs.State
	runs           []jobs.Run // newest first
	backups        []backup.Entry
	entries        []admin.LogEntry // newest first
	logBytesServed int              // total JSON size of the log entries returned
	startJobErr    error
}

// beginCall locks f.mu, counts the call and returns f.err. The caller must unlock.
func (f *fakeService) beginCall() error {
	f.mu.Lock()
	f.callCount++
	return f.err
}

// fail makes every later call return err. Pass nil to recover.
func (f *fakeService) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fakeService) recordedCalls() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.calls)
}

func (f *fakeService) recordCall(what string, n int, a admin.Action) {
	f.calls = append(f.calls, fmt.Sprintf("%s %d by %s: %s", what, n, a.Actor, a.Reason))
}

// pageOf returns one page of list. The cursor is an index.
func pageOf[T any](list []T, p admin.Paging) (admin.Page[T], error) {
	if p.Limit < 1 || p.Limit > admin.MaxPage {
		return admin.Page[T]{}, fmt.Errorf("%w: limit %d", errkind.ErrBadRequest, p.Limit)
	}
	from := 0
	if p.After != "" {
		from, _ = strconv.Atoi(p.After)
	}
	from = min(from, len(list))
	to := min(len(list), from+p.Limit)
	page := admin.Page[T]{Items: slices.Clone(list[from:to]), Looked: int64(to - from)}
	if to < len(list) {
		page.Next = strconv.Itoa(to)
	}
	return page, nil
}

func filterSlice[T any](list []T, keep func(T) bool) (out []T) {
	for _, v := range list {
		if keep(v) {
			out = append(out, v)
		}
	}
	return out
}

func containsFold(text string, in ...string) bool {
	for _, s := range in {
		if strings.Contains(strings.ToLower(s), strings.ToLower(text)) {
			return true
		}
	}
	return false
}

// allows reports whether a filter's field is unset or equals v.
func allows[T comparable](field, v T) bool {
	var unset T
	return field == unset || field == v
}

// isBefore reports whether id is below a cursor. A cursor of 0 allows every ID.
func isBefore(id, cursor int64) bool { return cursor == 0 || id < cursor }

// hasState reports whether e matches an enrolment filter's state.
func hasState(e admin.Enrolment, state string) bool {
	switch state {
	case admin.StateLive:
		return e.RevokedAt.IsZero()
	case admin.StateRevoked:
		return !e.RevokedAt.IsZero()
	case admin.StateBlocked:
		return e.Denial != nil
	}
	return state == "" || state == admin.StateAll
}

func (f *fakeService) Status(context.Context) (admin.Status, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	return f.overview.Status, err
}

func (f *fakeService) Overview(context.Context) (admin.Overview, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	v := f.overview
	v.Jobs = f.jobs
	return v, err
}

func (f *fakeService) Log(_ context.Context, q admin.LogFilter) ([]admin.LogEntry, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	list := filterSlice(f.entries, func(l admin.LogEntry) bool {
		return allows(q.Op, l.Op) && isBefore(l.ID, q.Before)
	})
	n, size := 0, 0
	for n < min(q.Limit, len(list)) && size <= admin.MaxLogBytes {
		size += len(list[n].Receipt)
		n++
	}
	f.logBytesServed += size
	return slices.Clone(list[:n]), err
}

func (f *fakeService) RotateEpoch(_ context.Context, a admin.Action) (string, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	f.recordCall("rotate-epoch", 1, a)
	return "epoch", err
}

func (f *fakeService) Queues(_ context.Context, q admin.QueueFilter) (p admin.Page[admin.Queue], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	list := filterSlice(f.queues, func(v admin.Queue) bool {
		return containsFold(q.Text, v.Target.Name, v.Target.Fingerprint, v.Account) && allows(q.Target, v.Target.Key) &&
			(q.Sort != store.ByBytes || v.Bytes >= 1<<20)
	})
	slices.SortStableFunc(list, func(a, b admin.Queue) int {
		switch q.Sort {
		case store.ByOldest:
			return a.Oldest.Compare(b.Oldest)
		case store.ByBytes:
			return int(b.Bytes>>20 - a.Bytes>>20)
		}
		return int(b.Items - a.Items)
	})
	return pageOf(list, q.Paging)
}

func (f *fakeService) Shares(_ context.Context, q admin.ShareFilter) (p admin.Page[admin.Share], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	return pageOf(f.shares[q.Target], q.Paging)
}

func (f *fakeService) Items(_ context.Context, q admin.ItemFilter) (p admin.Page[admin.Item], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	return pageOf(filterSlice(f.items, func(v admin.Item) bool {
		return allows(q.Target, v.Target) && allows(q.Sender, v.Sender.Key) &&
			allows(q.Kind, v.Kind) && allows(q.ID, v.ID)
	}), q.Paging)
}

func (f *fakeService) Item(_ context.Context, ref relay.ItemRef) (v admin.Item, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return v, err
	}
	if i := f.itemIndex(ref); i >= 0 {
		return f.items[i], nil
	}
	if i := f.heldIndex(ref); i >= 0 {
		return *f.quarantine[i].Item, nil
	}
	return v, fmt.Errorf("%w: item %s", errkind.ErrNotFound, ref.ID)
}

func sameItem(a, b relay.ItemRef) bool {
	sameID := a.ID == b.ID || a.ID == "" || b.ID == ""
	return a.Target == b.Target && a.Seq == b.Seq && sameID
}

func (f *fakeService) itemIndex(ref relay.ItemRef) int {
	return slices.IndexFunc(f.items, func(v admin.Item) bool { return sameItem(v.ItemRef, ref) })
}

func (f *fakeService) heldIndex(ref relay.ItemRef) int {
	return slices.IndexFunc(f.quarantine, func(v admin.Quarantined) bool { return v.Item != nil && sameItem(v.Item.ItemRef, ref) })
}

func (f *fakeService) Enrolments(_ context.Context, q admin.EnrolmentFilter) (p admin.Page[admin.Enrolment], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	return pageOf(filterSlice(f.enrolments, func(e admin.Enrolment) bool {
		hasPresence := allows(q.Presence, e.State) && strings.HasPrefix(e.Version, q.Version) && allows(q.Watched, e.Watch != relay.Watch{})
		return hasPresence && hasState(e, q.State) && containsFold(q.Text, e.Name, e.Fingerprint, e.Account, e.Org, e.ClientID) && allows(q.Account, e.Account)
	}), q.Paging)
}

func (f *fakeService) enrolmentIndex(key wire.PublicKey) int {
	return slices.IndexFunc(f.enrolments, func(e admin.Enrolment) bool { return e.Key == key })
}

func (f *fakeService) Enrolment(_ context.Context, key wire.PublicKey) (e admin.Enrolment, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return e, err
	}
	if i := f.enrolmentIndex(key); i >= 0 {
		return f.enrolments[i], nil
	}
	return e, fmt.Errorf("%w: host", errkind.ErrNotFound)
}

func (f *fakeService) Resolve(_ context.Context, text string) ([]admin.Enrolment, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	return filterSlice(f.enrolments, func(e admin.Enrolment) bool { return e.Name == text || e.Fingerprint == text || e.Key.String() == text }), err
}

func (f *fakeService) SenderLists(_ context.Context, p admin.Paging) (page admin.Page[admin.SenderList], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return page, err
	}
	return pageOf(f.lists, p)
}

func (f *fakeService) SenderList(_ context.Context, key wire.PublicKey) (l admin.SenderList, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return l, err
	}
	for _, l := range f.lists {
		if l.Target.Key == key {
			return l, nil
		}
	}
	return l, fmt.Errorf("%w: sender list", errkind.ErrNotFound)
}

func (f *fakeService) Denials(_ context.Context, q admin.DenialFilter) (p admin.Page[admin.Denial], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	return pageOf(filterSlice(f.denials, func(d admin.Denial) bool {
		listed := q.All || d.InForce
		return listed && allows(q.HostFP, d.HostFP) && allows(q.ClientID, d.ClientID)
	}), q.Paging)
}

func (f *fakeService) Quarantine(_ context.Context, q admin.QuarantineFilter) (p admin.Page[admin.Quarantined], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	list := filterSlice(f.quarantine, func(v admin.Quarantined) bool {
		isOtherSender := v.Item != nil && !q.Sender.IsZero() && v.Item.Sender.Key != q.Sender
		return allows(q.Kind, v.Kind) && !isOtherSender
	})
	return pageOf(list, q.Paging) // without counts, which the TUI adds up by sender
}

func (f *fakeService) Deliveries(_ context.Context, q admin.DeliveryFilter) (p admin.Page[admin.Delivery], err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return p, err
	}
	return pageOf(filterSlice(f.deliveries, func(d admin.Delivery) bool {
		return allows(q.State, d.State) && allows(q.Channel, d.Channel)
	}), q.Paging)
}

func (f *fakeService) deliveryIndex(id string) int {
	return slices.IndexFunc(f.deliveries, func(d admin.Delivery) bool { return d.ID == id })
}

func (f *fakeService) Delivery(_ context.Context, id string) (d admin.Delivery, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return d, err
	}
	if i := f.deliveryIndex(id); i >= 0 {
		return f.deliveries[i], nil
	}
	return d, fmt.Errorf("%w: delivery %s", errkind.ErrNotFound, id)
}

func (f *fakeService) ResolveDelivery(_ context.Context, a admin.DeliveryAction) (r admin.DeliveryResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	i := f.deliveryIndex(a.ID)
	if i < 0 {
		return r, fmt.Errorf("%w: delivery %s", errkind.ErrNotFound, a.ID)
	}
	d := f.deliveries[i]
	d.State = map[string]string{"delivered": store.DeliveryDelivered, "resend": store.DeliveryPending, "discard": store.DeliveryDiscarded}[a.As]
	if !a.DryRun {
		f.deliveries = slices.Clone(f.deliveries)
		f.deliveries[i] = d
		f.recordCall(a.As+" "+a.ID, 1, a.Action)
	}
	return admin.DeliveryResult{Delivery: d, DryRun: a.DryRun}, nil
}

func (f *fakeService) TestChannel(_ context.Context, a admin.ChannelAction) (r admin.DeliveryResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	f.nextID++
	d := admin.Delivery{ID: fmt.Sprint("test-", f.nextID), Channel: a.Channel, Kind: "test", State: store.DeliveryPending, Alerts: 1, CreatedAt: clock, NextAt: clock}
	if !a.DryRun {
		f.deliveries = append([]admin.Delivery{d}, f.deliveries...)
		f.recordCall("test "+a.Channel, 1, a.Action)
	}
	return admin.DeliveryResult{Delivery: d, DryRun: a.DryRun}, nil
}

func (f *fakeService) applyToItems(what string, a admin.ItemAction, do func(ref relay.ItemRef, o *relay.Outcome)) (r admin.ItemResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	r.DryRun = a.DryRun
	for _, ref := range a.Items {
		o := relay.Outcome{ItemRef: ref}
		do(ref, &o)
		if o.Problem != "" {
			r.Failed++
		} else {
			o.Done = true
			r.Done++
		}
		r.Outcomes = append(r.Outcomes, o)
	}
	if !a.DryRun {
		f.recordCall(what, r.Done, a.Action)
	}
	return r, nil
}

func (f *fakeService) Hold(_ context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return f.applyToItems("hold", a, func(ref relay.ItemRef, o *relay.Outcome) {
		i := f.itemIndex(ref)
		if i < 0 {
			o.Problem = "gone"
			return
		}
		v := f.items[i]
		if !a.DryRun {
			v.Held = &admin.Hold{At: clock, Actor: a.Actor, Reason: a.Reason}
			f.items = slices.Delete(slices.Clone(f.items), i, i+1)
			f.quarantine = append([]admin.Quarantined{{Kind: admin.QuarantineHeld, Item: &v}}, f.quarantine...)
		}
	})
}

func (f *fakeService) Release(_ context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return f.applyToItems("release", a, func(ref relay.ItemRef, o *relay.Outcome) {
		i := f.heldIndex(ref)
		if i < 0 {
			o.Problem = "gone"
			return
		}
		o.NewSeq = 9000 + ref.Seq
		v := *f.quarantine[i].Item
		if !a.DryRun {
			v.Held, v.Seq = nil, o.NewSeq
			f.quarantine = slices.Delete(slices.Clone(f.quarantine), i, i+1)
			f.items = append(slices.Clone(f.items), v)
		}
	})
}

func (f *fakeService) Discard(_ context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return f.applyToItems("discard", a, func(ref relay.ItemRef, o *relay.Outcome) {
		i := f.heldIndex(ref)
		if i < 0 {
			o.Problem = "gone"
			return
		}
		o.Notice = relay.NoticeQueued
		if !a.DryRun {
			f.quarantine = slices.Delete(slices.Clone(f.quarantine), i, i+1)
		}
	})
}

func (f *fakeService) Dismiss(_ context.Context, a admin.DismissAction) (r admin.DismissResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	rest := filterSlice(f.quarantine, func(v admin.Quarantined) bool {
		if v.Refusal == nil {
			return true
		}
		return len(a.IDs) > 0 && !slices.Contains(a.IDs, v.Refusal.ID)
	})
	r = admin.DismissResult{Dismissed: len(f.quarantine) - len(rest), DryRun: a.DryRun}
	if !a.DryRun {
		f.quarantine = rest
		f.recordCall("dismiss", r.Dismissed, a.Action)
	}
	return r, nil
}

func (f *fakeService) applyToHost(what string, a admin.HostAction, do func(e *admin.Enrolment) bool) (r admin.HostResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	i := f.enrolmentIndex(a.Key)
	if i < 0 {
		return r, fmt.Errorf("%w: host", errkind.ErrNotFound)
	}
	e := f.enrolments[i]
	r.Changed, r.DryRun = do(&e), a.DryRun
	r.Enrolment = e
	if !a.DryRun {
		f.enrolments = slices.Clone(f.enrolments)
		f.enrolments[i] = e
		f.recordCall(what+" "+e.Name, 1, a.Action)
	}
	return r, nil
}

func (f *fakeService) Revoke(_ context.Context, a admin.HostAction) (admin.HostResult, error) {
	return f.applyToHost("revoke", a, func(e *admin.Enrolment) bool {
		closed := e.RevokedAt.IsZero()
		if closed {
			e.RevokedAt = clock
		}
		return closed
	})
}

func (f *fakeService) SetWatch(_ context.Context, a admin.WatchAction) (admin.HostResult, error) {
	return f.applyToHost("watch", a.HostAction, func(e *admin.Enrolment) (changed bool) {
		changed, e.Watch = e.Watch != a.Watch, a.Watch
		return changed
	})
}

func (f *fakeService) Block(_ context.Context, a admin.BlockAction) (admin.HostResult, error) {
	return f.applyToHost("block", a.HostAction, func(e *admin.Enrolment) bool {
		f.nextID++
		e.Denial = &admin.Denial{ID: 700 + f.nextID, HostFP: e.Fingerprint, Reason: a.Reason, Source: "operator", AddedAt: clock, Until: a.Until, InForce: true}
		if !a.DryRun {
			f.denials = append([]admin.Denial{*e.Denial}, f.denials...)
		}
		return true
	})
}

func (f *fakeService) Deny(_ context.Context, a admin.DenyAction) (r admin.DenyResult, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	i := slices.IndexFunc(f.denials, func(d admin.Denial) bool {
		return d.HostFP == a.HostFP && d.ClientID == a.ClientID && d.Reason == a.Reason && d.Until.Equal(a.Until)
	})
	if i >= 0 {
		return admin.DenyResult{Denial: f.denials[i], DryRun: a.DryRun}, nil
	}
	f.nextID++
	r = admin.DenyResult{Denial: admin.Denial{ID: 700 + f.nextID, HostFP: a.HostFP, ClientID: a.ClientID, Reason: a.Reason, Source: "operator", AddedAt: clock, Until: a.Until, InForce: true}, Changed: true, DryRun: a.DryRun}
	if !a.DryRun {
		f.denials = append([]admin.Denial{r.Denial}, f.denials...)
		f.recordCall("deny "+describe.DenialSubject(admin.Host{Fingerprint: a.HostFP}, a.ClientID), 1, a.Action)
	}
	return r, nil
}

func (f *fakeService) Unblock(_ context.Context, a admin.UnblockAction) (d admin.Denial, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return d, err
	}
	i := slices.IndexFunc(f.denials, func(d admin.Denial) bool { return d.ID == a.ID })
	if i < 0 {
		return d, fmt.Errorf("%w: denial %d", errkind.ErrNotFound, a.ID)
	}
	d = f.denials[i]
	if !a.DryRun {
		f.denials = slices.Delete(slices.Clone(f.denials), i, i+1)
		f.recordCall("unblock", 1, a.Action)
	}
	return d, nil
}
