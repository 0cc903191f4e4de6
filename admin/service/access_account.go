package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

const listAccounts = "accounts"

// Accounts implements [admin.API].
func (l *Local) Accounts(ctx context.Context, f admin.AccountFilter) (page admin.Page[admin.Account], err error) {
	if err := checkText("text", f.Text); err != nil {
		return page, err
	}
	text := newSearchText(f.Text)
	return l.readList(ctx, f.Paging, listAccounts, func(snap *snapshot) rowSource[string, admin.Account] {
		return rowSource[string, admin.Account]{
			read: func(after cursor, each func(string) bool) (err error) {
				for name := after.Name; ; {
					if name, err = relay.NextAccount(snap.Reader, name); err != nil || name == "" || !each(name) {
						return err
					}
				}
			},
			render: func(name string) (a admin.Account, ok bool, err error) {
				if !text.matchesAny("", name) {
					return a, false, nil
				}
				a, err = snap.readAccount(name)
				return a, true, err
			},
			cursorOf: func(name string) cursor { return cursor{List: listAccounts, Name: name} },
		}
	})
}

func (snap *snapshot) readAccount(name string) (a admin.Account, err error) {
	a.Name = name
	if err := relay.AccountEnrolments(snap.Reader, name, func(e store.Enrolment) error {
		if !e.Live() {
			a.Revoked++
			current, err := relay.CurrentKey(snap.Reader, e.Key)
			if current != e.Key {
				a.Rotated++
			}
			return err
		}
		a.Hosts++
		seen, err := snap.relay.LastSeen(snap.Reader, e.Key)
		if seen.After(a.LastSeen) {
			a.LastSeen = seen
		}
		return err
	}); err != nil {
		return a, err
	}
	u, err := snap.AccountUsage(name)
	if err != nil {
		return a, err
	}
	a.Items, a.Bytes = u.Items, u.Bytes
	if a.AccountState, err = relay.ReadAccountState(snap.Reader, name); err != nil {
		return a, err
	}
	a.Progress, err = relay.ReadPurgeProgress(snap.Reader, name)
	switch {
	case a.Progress != nil:
		a.State = admin.AccountPurging
	case a.Block == nil:
		a.State = admin.AccountActive
	case a.Purge != nil && a.Hosts+a.Revoked == 0:
		a.State = admin.AccountPurged
	default:
		a.State = admin.AccountBlocked
	}
	return a, err
}

// isListedAccount reports whether the account has an enrolment, a block or a purge.
func isListedAccount(a admin.Account) bool {
	return a.Hosts+a.Revoked > 0 || a.AccountState != (relay.AccountState{})
}

func (l *Local) readAccount(ctx context.Context, name string) (a admin.Account, err error) {
	if err := relay.CheckAccount(name); err != nil {
		return a, err
	}
	err = l.view(ctx, func(snap *snapshot) (err error) {
		if a, err = snap.readAccount(name); err != nil {
			return err
		}
		a.Quota, err = snap.relay.QuotaUsage(snap.Reader, relay.QuotaSubject{Account: name})
		return err
	})
	return a, err
}

// Account implements [admin.API].
func (l *Local) Account(ctx context.Context, name string) (admin.Account, error) {
	a, err := l.readAccount(ctx, name)
	switch {
	case err == nil && !isListedAccount(a):
		_, err = l.planPurge(ctx, a) // an unlisted account may still have data of forgotten hosts
	case err == nil && a.Purge != nil && a.Progress == nil:
		a.Remains = l.listRemains(ctx, a.Purge.FinishedAt)
	}
	return a, err
}

// BlockAccount implements [admin.API].
func (l *Local) BlockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return l.changeAccount(ctx, a, reasonRequired, l.o.Relay.BlockAccount)
}

// UnblockAccount implements [admin.API].
func (l *Local) UnblockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return l.changeAccount(ctx, a, reasonOptional, l.o.Relay.UnblockAccount)
}

func (l *Local) changeAccount(ctx context.Context, a admin.AccountAction, needsReason bool, change func(context.Context, string, relay.Action) (bool, error)) (r admin.AccountResult, err error) {
	if err := a.Validate(needsReason); err != nil {
		return r, err
	}
	r.DryRun = a.DryRun
	if r.Changed, err = change(ctx, a.Account, a.ForRelay(a.DryRun)); err != nil {
		return r, translateError(err)
	}
	r.Account, err = l.readAccount(context.WithoutCancel(ctx), a.Account)
	return r, err
}
