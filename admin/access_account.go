package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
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

func (readOnly) BlockAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("block an account")
}

func (readOnly) UnblockAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("unblock an account")
}

func (readOnly) PurgeAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("purge an account")
}
