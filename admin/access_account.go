package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// States of an Account.
const (
	AccountActive  = "active"
	AccountBlocked = "blocked"
	AccountPurging = "purging"
	AccountPurged  = "purged" // a purged account stays blocked
)

// Account is an account of a hosted relay.
type Account struct {
	Name     string    `json:"name"`
	State    string    `json:"state"`
	Hosts    int       `json:"hosts"`        // live enrolments
	Revoked  int       `json:"revoked_keys"` // including rotated ones
	Rotated  int       `json:"rotated_keys,omitempty"`
	Items    int64     `json:"items"` // queued and held for its hosts
	Bytes    int64     `json:"bytes"`
	LastSeen time.Time `json:"last_seen,omitzero"`
	relay.AccountState
	Progress *relay.PurgeProgress `json:"progress,omitempty"`
	Remains  *Remains             `json:"remains,omitempty"` // after a purge; not in lists
	Quota    relay.QuotaUsage     `json:"quota,omitzero"`    // not in lists
}

// AccountFilter selects accounts.
type AccountFilter struct {
	Paging
	Text string `json:"text,omitempty"` // part of the name, in any case
}

// AccountAction changes an account.
type AccountAction struct {
	Action
	Account string `json:"account"`
	DryRun  bool   `json:"dry_run,omitempty"`
}

// AccountResult is the result of an AccountAction.
type AccountResult struct {
	Account Account            `json:"account"` // unchanged after a dry run
	Changed bool               `json:"changed"`
	Plan    *relay.PurgeCounts `json:"plan,omitempty"` // what the dry run of a purge would remove
	DryRun  bool               `json:"dry_run,omitempty"`
}

const listAccounts = "accounts"

// Accounts implements [API].
func (l *Local) Accounts(ctx context.Context, f AccountFilter) (page Page[Account], err error) {
	if err := checkText("text", f.Text); err != nil {
		return page, err
	}
	text := newSearchText(f.Text)
	return readList(ctx, l, f.Paging, listAccounts, func(snap *snapshot) rowSource[string, Account] {
		return rowSource[string, Account]{
			read: func(after cursor, each func(string) bool) (err error) {
				for name := after.Name; ; {
					if name, err = relay.NextAccount(snap.Reader, name); err != nil || name == "" || !each(name) {
						return err
					}
				}
			},
			render: func(name string) (a Account, ok bool, err error) {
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

func (snap *snapshot) readAccount(name string) (a Account, err error) {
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
		a.State = AccountPurging
	case a.Block == nil:
		a.State = AccountActive
	case a.Purge != nil && a.Hosts+a.Revoked == 0:
		a.State = AccountPurged
	default:
		a.State = AccountBlocked
	}
	return a, err
}

// isListed reports whether the account has an enrolment, a block or a purge.
func (a Account) isListed() bool {
	return a.Hosts+a.Revoked > 0 || a.AccountState != (relay.AccountState{})
}

func (l *Local) readAccount(ctx context.Context, name string) (a Account, err error) {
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

// Account implements [API].
func (l *Local) Account(ctx context.Context, name string) (Account, error) {
	a, err := l.readAccount(ctx, name)
	switch {
	case err == nil && !a.isListed():
		_, err = l.planPurge(ctx, a) // an unlisted account may still have data of forgotten hosts
	case err == nil && a.Purge != nil && a.Progress == nil:
		a.Remains = l.listRemains(ctx, a.Purge.FinishedAt)
	}
	return a, err
}

// BlockAccount implements [API].
func (l *Local) BlockAccount(ctx context.Context, a AccountAction) (AccountResult, error) {
	return l.changeAccount(ctx, a, reasonRequired, l.o.Relay.BlockAccount)
}

// UnblockAccount implements [API].
func (l *Local) UnblockAccount(ctx context.Context, a AccountAction) (AccountResult, error) {
	return l.changeAccount(ctx, a, reasonOptional, l.o.Relay.UnblockAccount)
}

func (l *Local) changeAccount(ctx context.Context, a AccountAction, needsReason bool, change func(context.Context, string, relay.Action) (bool, error)) (r AccountResult, err error) {
	if err := a.validate(needsReason); err != nil {
		return r, err
	}
	r.DryRun = a.DryRun
	if r.Changed, err = change(ctx, a.Account, a.toRelayAction(a.DryRun)); err != nil {
		return r, translateError(err)
	}
	r.Account, err = l.readAccount(context.WithoutCancel(ctx), a.Account)
	return r, err
}

// Facts describes an account as names and values.
func (a Account) Facts(formatTime func(time.Time) string) [][2]string {
	facts := [][2]string{
		{"account", a.Name},
		{"state", a.State},
		{"hosts", fmt.Sprintf("%d live, %s", a.Hosts, display.Plural(a.Revoked-a.Rotated, "revoked key"))},
		{"queues", fmt.Sprintf("%s, %s", display.Plural(a.Items, "item"), display.Size(a.Bytes))},
		{"last seen", formatTime(a.LastSeen)},
	}
	if separate := AllowanceText(a.Quota); separate != "" {
		used := fmt.Sprintf("%d%% of %s", a.Quota.Percent, QuotaText(a.Quota.Limit))
		facts = append(facts, [2]string{"quota used", used}, [2]string{"limited separately", separate})
	}
	if l := a.Quota.Hosts; l.Limit > 0 {
		facts = append(facts, [2]string{"host limit", display.Count(l.Used) + " of " + display.Count(l.Limit) + " used"})
	}
	if b := a.Block; b != nil {
		facts = append(facts, [2]string{"blocked", fmt.Sprintf("%s, by %s: %s", formatTime(b.Since), b.Actor, b.Reason)})
	}
	if p := a.Purge; p != nil {
		facts = append(facts, [2]string{"purge", fmt.Sprintf("%s, by %s: %s", formatTime(p.StartedAt), p.Actor, p.Reason)})
	}
	if p := a.Progress; p != nil {
		facts = append(facts, [2]string{"progress", fmt.Sprintf("step %d of %d: %s", p.Step+1, p.Steps, p.Stage)}, [2]string{"removed", PurgeSummary(p.PurgeCounts)})
	} else if a.Purge != nil {
		facts = append(facts, [2]string{"removed", PurgeSummary(a.Purge.PurgeCounts)})
	}
	return facts
}
