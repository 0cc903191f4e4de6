package admin

import (
	"context"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// QuotaReader has the reads that concern quotas.
type QuotaReader interface {
	// Quotas returns the quota of a subject, followed by that of a host's account. For
	// the zero subject it lists all custom quotas and what is nearly full.
	Quotas(ctx context.Context, s relay.QuotaSubject) (Quotas, error)
}

// QuotaWriter has the writes that concern quotas.
type QuotaWriter interface {
	// SetQuota sets the non-zero limits and keeps the others. It requires a reason.
	SetQuota(ctx context.Context, a SetQuotaAction) (QuotaResult, error)
	// UnsetQuota restores the default limits.
	UnsetQuota(ctx context.Context, a QuotaAction) (QuotaResult, error)
}

// Quotas is a list of limits with their usage.
type Quotas struct {
	Defaults relay.QuotaDefaults `json:"defaults"`
	Items    []relay.QuotaUsage  `json:"items"`
}

// QuotaAction changes the quota of a host or an account.
type QuotaAction struct {
	Action
	relay.QuotaSubject
	DryRun bool `json:"dry_run,omitempty"`
}

// SetQuotaAction sets a quota.
type SetQuotaAction struct {
	QuotaAction
	relay.Quota
	Hosts int64 `json:"hosts,omitzero"` // an account's limit of hosts; 0 keeps it
}

// QuotaResult is the state after a QuotaAction.
type QuotaResult struct {
	Quota    relay.QuotaUsage `json:"quota"`
	Changed  bool             `json:"changed"`
	Warnings []string         `json:"warnings,omitempty"`
	DryRun   bool             `json:"dry_run,omitempty"`
}

// QuotaText formats a limit: "10,000 items and 50 MiB".
func QuotaText(q relay.Quota) string {
	return humanize.Comma(q.Items) + " " + display.Agree(q.Items, "item", "items") + " and " + display.Size(q.Bytes)
}

func (readOnly) SetQuota(context.Context, SetQuotaAction) (QuotaResult, error) {
	return QuotaResult{}, refuseWrite("change a quota")
}

func (readOnly) UnsetQuota(context.Context, QuotaAction) (QuotaResult, error) {
	return QuotaResult{}, refuseWrite("change a quota")
}
