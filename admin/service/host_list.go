package service

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	listEnrolments = "enrolments"
	listBlocked    = "enrolments-blocked"
	listByAccount  = "enrolments-account-blocked" // follows listBlocked
)

// Enrolments implements [admin.API].
func (l *Local) Enrolments(ctx context.Context, f admin.EnrolmentFilter) (page admin.Page[admin.Enrolment], err error) {
	lists := []string{listEnrolments}
	switch f.State {
	case "", admin.StateAll, admin.StateLive, admin.StateRevoked:
	case admin.StateBlocked:
		lists = []string{listBlocked, listByAccount}
	default:
		return page, fmt.Errorf("%w: state must be %s, %s, %s or %s", errkind.ErrBadRequest, admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked)
	}
	if !slices.Contains([]string{"", relay.Online, relay.Offline, relay.PresenceUnknown}, f.Presence) {
		return page, fmt.Errorf("%w: presence must be %s, %s or %s", errkind.ErrBadRequest, relay.Online, relay.Offline, relay.PresenceUnknown)
	}
	if err := cmp.Or(checkText("text", f.Text), checkText("account", f.Account), checkText("version", f.Version)); err != nil {
		return page, err
	}
	return l.readLists(ctx, f.Paging, lists, func(snap *snapshot, p *pager[admin.Enrolment], at cursor) error {
		var err error
		f := f // the store may repeat the read
		if f.NotSeenSince, err = snap.relay.AbsenceCutoff(snap.Reader, f.NotSeenSince); err != nil {
			return err
		}
		if f.NotMoved {
			if snap.move, err = relay.ReadMove(snap.Reader); err != nil {
				return err
			}
			if snap.move == nil {
				return fmt.Errorf("%w: no new URL is announced", errkind.ErrNotFound)
			}
		}
		if f.Unconfirmed {
			if snap.rekey, err = snap.lastRekey(); err != nil {
				return err
			}
		}
		if f.State != admin.StateBlocked {
			return snap.listEnrolments(p, f, at, listEnrolments)
		}
		byAccount, err := relay.HasAccountStates(snap.Reader)
		if err == nil && at.List != listByAccount {
			err, at = snap.listBlocked(p, f, at), cursor{}
		}
		switch {
		case err != nil || !byAccount || p.page.Next != "":
			return err
		case p.isFull():
			p.page.Next = cursor{List: listByAccount}.String()
			return nil
		}
		return snap.listEnrolments(p, f, at, listByAccount)
	})
}

// listEnrolments lists hosts by name. If list is listByAccount, it includes only hosts that
// are blocked solely through their account.
func (snap *snapshot) listEnrolments(p *pager[admin.Enrolment], f admin.EnrolmentFilter, at cursor, list string) error {
	text := newSearchText(f.Text)
	q := enrolmentQuery(f, text)
	source := rowSource[store.Enrolment, admin.Enrolment]{
		prefetch: func(batch []store.Enrolment) {
			store.PrefetchEach(snap, batch, func(e store.Enrolment) {
				if ok, _ := snap.matchesEnrolment(f, e, text); ok {
					snap.prefetchEnrolmentView(e)
				}
			})
		},
		render: func(e store.Enrolment) (view admin.Enrolment, ok bool, err error) {
			view, ok, err = snap.matchEnrolment(f, e, text)
			if ok && list == listByAccount {
				ok = view.AccountBlocked && view.Denial == nil
			}
			return view, ok, err
		},
		cursorOf: func(e store.Enrolment) cursor { return cursor{List: list, Key: e.Key, Name: e.Name} },
	}
	q.Live = q.Live || list == listByAccount
	return snap.searchEnrolments(p, q, at, source)
}

// matchEnrolment returns the view of a host that matches the filter.
func (snap *snapshot) matchEnrolment(f admin.EnrolmentFilter, e store.Enrolment, text searchText) (view admin.Enrolment, ok bool, err error) {
	if ok, err := snap.matchesEnrolment(f, e, text); !ok || err != nil {
		return view, false, err
	}
	view, err = snap.enrolmentView(e)
	isOmitted := f.CurrentKeys && !view.RotatedTo.Key.IsZero()
	return view, !isOmitted, err
}

func (snap *snapshot) matchesEnrolment(f admin.EnrolmentFilter, e store.Enrolment, text searchText) (bool, error) {
	if !matchesHost(f, e, text) {
		return false, nil
	}
	if !f.NotSeenSince.IsZero() {
		idle, err := snap.relay.IdleSince(snap.Reader, e, f.NotSeenSince)
		inState := e.Live() || f.State == admin.StateRevoked
		if err != nil || !idle || !inState {
			return false, err
		}
	}
	if f.NotMoved {
		moved, err := snap.move.HasMoved(snap.Reader, e.Key)
		if err != nil || moved || !e.Live() {
			return false, err
		}
	}
	return snap.matchesPresence(f, e)
}

func matchesHost(f admin.EnrolmentFilter, e store.Enrolment, text searchText) bool {
	switch {
	case f.Account != "" && e.Account != f.Account, f.State == admin.StateLive && !e.Live(), f.State == admin.StateRevoked && e.Live():
		return false
	}
	return f.Text == "" || text.matchesAny(e.Key.Fingerprint(), e.Name, e.Account, e.Org, e.ClientID)
}

// blockedHost is a host with the ID of the denial that blocks it.
type blockedHost struct {
	store.Enrolment
	denial int64
}

// listBlocked lists the hosts that a denial in force names, most recently denied first.
func (snap *snapshot) listBlocked(p *pager[admin.Enrolment], f admin.EnrolmentFilter, at cursor) error {
	text := newSearchText(f.Text)
	show := rowSource[blockedHost, admin.Enrolment]{
		render:   func(b blockedHost) (admin.Enrolment, bool, error) { return snap.matchEnrolment(f, b.Enrolment, text) },
		cursorOf: func(b blockedHost) cursor { return cursor{List: listBlocked, Key: b.Key, N: b.denial} },
	}
	before := int64(0)
	if !at.atStart() { // reread the cursor's denial, which may name more hosts
		before = at.N
		if before < math.MaxInt64 {
			before++
		}
	}
	for {
		denials, more, err := readBatch(rowBatch, func(each func(store.Denial) bool) error { return snap.Denials("", before, each) })
		if err != nil {
			return err
		}
		for i, d := range denials {
			p.page.Looked++
			if p.isFull() {
				p.page.Next = cursor{List: listBlocked, Key: maxKey, N: d.ID + 1}.String() // the next page starts with d
				return nil
			}
			hosts, err := snap.hostsBlockedBy(d)
			if err != nil {
				return err
			}
			show.read = func(after cursor, each func(blockedHost) bool) error {
				for _, h := range hosts {
					past := !after.atStart() && after.N == d.ID && slices.Compare(h.Key[:], after.Key[:]) <= 0
					if !past && !each(blockedHost{h, d.ID}) {
						break
					}
				}
				return nil
			}
			show.more = more || i+1 < len(denials)
			if err := p.fillPage(at, show); err != nil || p.isFull() {
				return err
			}
		}
		if !more {
			return p.ctx.Err()
		}
		before = denials[len(denials)-1].ID
	}
}

// maxKey sorts after every other key.
var maxKey = wire.PublicKey(slices.Repeat([]byte{0xff}, 32))

// hostsBlockedBy returns the hosts that d blocks, ordered by key. It returns none if d has
// expired, and omits hosts that a newer denial also blocks.
func (snap *snapshot) hostsBlockedBy(d store.Denial) ([]store.Enrolment, error) {
	if !isInForce(d, snap.now) {
		return nil, nil
	}
	var named []store.Enrolment
	var err error
	if d.HostFP != "" {
		named, err = snap.ByFingerprint(d.HostFP, admin.MaxPage)
	} else {
		named, err = snap.ByClientID(d.ClientID, admin.MaxPage) // a credential usually belongs to one host
	}
	var hosts []store.Enrolment
	for _, e := range named {
		if d.ClientID != "" && d.ClientID != e.ClientID {
			continue
		}
		last, err := snap.activeDenial(e.Key.Fingerprint(), e.ClientID)
		if err != nil {
			return nil, err
		}
		if last != nil && last.ID == d.ID {
			hosts = append(hosts, e)
		}
	}
	slices.SortFunc(hosts, func(a, b store.Enrolment) int { return slices.Compare(a.Key[:], b.Key[:]) })
	return hosts, err
}

// prefetchEnrolmentView makes the lookups of enrolmentView, which stops at the first that has not been fetched.
func (snap *snapshot) prefetchEnrolmentView(e store.Enrolment) {
	if e.Live() {
		_, _ = snap.presenceOf(&e)
		_, _ = relay.ReadWatch(snap.Reader, e.Key)
	} else {
		_, _ = snap.currentHost(e.Key)
	}
	_, _ = snap.Seen(e.Key)
	_, _ = snap.activeDenial(e.Key.Fingerprint(), e.ClientID)
	_, _ = relay.ReadAccountState(snap.Reader, e.Account)
	_, _, _ = snap.SenderCount(e.Key)
	_, _ = snap.QueueUsage(e.Key)
}

func (snap *snapshot) enrolmentView(e store.Enrolment) (admin.Enrolment, error) {
	out := admin.Enrolment{
		Host: newHost(e.Key, &e), OwnerFP: e.OwnerFP, Account: e.Account, Org: e.Org, AuthorizedBy: e.AuthorizedBy,
		ClientID: e.ClientID, EnrolledAt: e.EnrolledAt, RevokedAt: e.RevokedAt,
	}
	if e.IsJob() && e.Live() {
		out.Deadline = e.SessionEnds
	} else if snap.hosted && e.Live() {
		out.SessionEnds, out.SessionOver = e.SessionEnds, !e.SessionEnds.After(snap.now)
	}
	if !e.Live() {
		current, err := snap.currentHost(e.Key)
		if err != nil {
			return out, err
		}
		if current.Key != e.Key {
			out.RotatedTo = current
		}
	}
	var err error
	if out.LastSeen, err = snap.relay.LastSeen(snap.Reader, e.Key); err != nil {
		return out, err
	}
	if out.Presence, err = snap.presenceOf(&e); err != nil {
		return out, err
	}
	if e.Live() {
		if out.Watch, err = relay.ReadWatch(snap.Reader, e.Key); err != nil {
			return out, err
		}
	}
	if out.Denial, err = snap.activeDenial(out.Fingerprint, e.ClientID); err != nil {
		return out, err
	}
	account, err := relay.ReadAccountState(snap.Reader, e.Account)
	if err != nil {
		return out, err
	}
	out.AccountBlocked = account.Block != nil && e.Live()
	n, listed, err := snap.SenderCount(e.Key)
	if err != nil {
		return out, err
	}
	if listed {
		out.Senders = &n
	}
	u, err := snap.QueueUsage(e.Key)
	out.Items, out.Bytes = u.Items, u.Bytes
	return out, err
}

// Enrolment implements [admin.API].
func (l *Local) Enrolment(ctx context.Context, key wire.PublicKey) (e admin.Enrolment, err error) {
	if err := checkKey("key", key); err != nil {
		return e, err
	}
	err = l.view(ctx, func(snap *snapshot) error {
		row, err := snap.Reader.Enrolment(key)
		if err != nil {
			return translateNotFound(err, hostNotFound(key))
		}
		e, err = snap.detailedView(row)
		return err
	})
	return e, err
}
