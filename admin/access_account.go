package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// AccountReader has the reads that concern accounts.
type AccountReader interface {
	// Accounts lists, by name, the accounts that have an enrolment, a block or a purge.
	Accounts(ctx context.Context, f AccountFilter) (Page[Account], error)
	// Account returns one account, including what its purge has left behind.
	Account(ctx context.Context, name string) (Account, error)
}

// AccountWriter has the writes that concern accounts.
type AccountWriter interface {
	// BlockAccount refuses all hosts of an account, including future ones. It requires a reason.
	BlockAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// UnblockAccount ends a block. The keys of a purged account stay revoked.
	UnblockAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// PurgeAccount starts or continues a purge and returns after part of the work. A
	// running relay finishes it in the background; otherwise call it again while the
	// state is AccountPurging. It requires a reason.
	PurgeAccount(ctx context.Context, a AccountAction) (AccountResult, error)
}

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
		facts = append(facts, [2]string{"host limit", humanize.Comma(l.Used) + " of " + humanize.Comma(l.Limit) + " used"})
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

// Remains says where data of a purged account is still stored.
type Remains struct {
	Backups []RemainingBackup `json:"backups"`
	// Unlisted has an error for each backup location that could not be read.
	Unlisted []string `json:"unlisted,omitempty"`
	Other    []string `json:"other"`
}

// RemainingBackup is a backup that was taken before a purge finished.
type RemainingBackup struct {
	Path    string    `json:"path"`
	TakenAt time.Time `json:"taken_at,omitzero"`
	// PrunedAfter is the number of further backups after which this one is pruned, or 0 for never.
	// If there is a schedule, it counts scheduled backups.
	PrunedAfter int `json:"pruned_after,omitempty"`
	// PrunedAfterDays is the number of further days that must also have a backup. It is set only without a schedule.
	PrunedAfterDays int `json:"pruned_after_days,omitempty"`
	// Until estimates that time from the backup schedule.
	Until time.Time `json:"until,omitzero"`
}

// Expiry describes when the backup will be removed.
func (b RemainingBackup) Expiry() string {
	switch {
	case b.PrunedAfter == 0:
		return "until you delete it"
	case b.PrunedAfterDays > 0:
		return fmt.Sprintf("until you take %d more, on %s", max(b.PrunedAfter, b.PrunedAfterDays), display.Plural(b.PrunedAfterDays, "more day"))
	case b.Until.IsZero():
		return fmt.Sprintf("until you take %d more", b.PrunedAfter)
	}
	return "until about " + b.Until.UTC().Format(time.DateOnly)
}

// PurgeSummary describes the plan or the result of a purge in one line.
func PurgeSummary(n relay.PurgeCounts) string {
	s := fmt.Sprintf("%s, %s to it, %d from it", display.Plural(n.Keys, "key"), display.Plural(n.Received, "item"), n.Sent)
	if n.Notices > 0 {
		s += "; " + display.Plural(n.Notices, "expiry notice") + " sent"
	}
	if n.SendersFull > 0 {
		s += "; " + display.Plural(n.SendersFull, "notice") + " not sent because the sender's queue is full"
	}
	return s
}

// Lines describes what remains. It returns nil for a nil receiver.
func (r *Remains) Lines() (lines []string) {
	switch {
	case r == nil:
		return nil
	case len(r.Backups) > 0:
		lines = append(lines, "backups that may still contain the account:")
	case len(r.Unlisted) == 0:
		lines = append(lines, "no listed backup contains the account")
	}
	for _, b := range r.Backups {
		lines = append(lines, "  "+b.Expiry()+": "+b.Path)
	}
	for _, problem := range r.Unlisted {
		lines = append(lines, "cannot list backups, which may contain the account: "+problem)
	}
	lines = append(lines, "a purge also keeps:")
	for _, what := range r.Other {
		lines = append(lines, "  "+what)
	}
	return lines
}

func (readOnly) BlockAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("block an account")
}

func (readOnly) UnblockAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("unblock an account")
}

func (readOnly) PurgeAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("purge an account")
}
