package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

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

// Quotas implements [API].
func (l *Local) Quotas(ctx context.Context, s relay.QuotaSubject) (Quotas, error) {
	q := Quotas{Defaults: l.o.Relay.QuotaDefaults()}
	err := l.store.View(ctx, func(r store.Reader) (err error) {
		if s == (relay.QuotaSubject{}) {
			q.Items, err = l.o.Relay.Quotas(r)
			return err
		}
		if err := s.Check(); err != nil {
			return err
		}
		u, err := l.o.Relay.QuotaUsage(r, s)
		q.Items = append(q.Items, u)
		if err == nil && u.Kind == relay.QuotaOfHost && u.Account != "" {
			u, err = l.o.Relay.QuotaUsage(r, relay.QuotaSubject{Account: u.Account})
			q.Items = append(q.Items, u)
		}
		return err
	})
	return q, translateError(err)
}

// SetQuota implements [API].
func (l *Local) SetQuota(ctx context.Context, a SetQuotaAction) (QuotaResult, error) {
	if err := a.validate(reasonRequired); err != nil {
		return QuotaResult{}, err
	}
	u, changed, err := l.o.Relay.SetQuota(ctx, a.QuotaSubject, a.Quota, a.Hosts, a.toRelayAction(a.DryRun))
	if err != nil {
		return QuotaResult{}, translateError(err)
	}
	return QuotaResult{u, changed, append(overQuotaWarnings(u), l.lowerLimitWarnings(ctx, u)...), a.DryRun}, nil
}

// UnsetQuota implements [API].
func (l *Local) UnsetQuota(ctx context.Context, a QuotaAction) (QuotaResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return QuotaResult{}, err
	}
	u, changed, err := l.o.Relay.UnsetQuota(ctx, a.QuotaSubject, a.toRelayAction(a.DryRun))
	if err != nil {
		return QuotaResult{}, translateError(err)
	}
	return QuotaResult{u, changed, overQuotaWarnings(u), a.DryRun}, nil
}

func overQuotaWarnings(u relay.QuotaUsage) (list []string) {
	if u.Percent >= 100 {
		list = append(list, "usage is at or above the limit: queued mail is kept, and new mail is rejected until it drains")
	}
	if u.Hosts.Limit > 0 && u.Hosts.Used >= u.Hosts.Limit {
		list = append(list, "the account is at or above its limit of hosts: its hosts keep working, and new ones are refused")
	}
	return list
}

// lowerLimitWarnings warns of limits that are reached before the quota that was just set.
func (l *Local) lowerLimitWarnings(ctx context.Context, u relay.QuotaUsage) []string {
	below := func(other relay.Quota) bool { return other.Items < u.Custom.Items || other.Bytes < u.Custom.Bytes }
	if u.Kind == relay.QuotaOfAccount {
		if host := l.o.Relay.QuotaDefaults().Host; below(host) {
			return []string{"each host of the account is still limited to " + QuotaText(host) + ", unless it has its own quota"}
		}
		return nil
	}
	if u.Account == "" {
		return nil
	}
	// The quota is committed, so a failed read only costs the warning.
	if q, err := l.Quotas(ctx, relay.QuotaSubject{Account: u.Account}); err == nil && below(q.Items[0].Limit) {
		return []string{fmt.Sprintf("account %s is still limited to %s: raise its quota too", u.Account, QuotaText(q.Items[0].Limit))}
	}
	return nil
}

// QuotaText formats a limit: "10,000 items and 50 MiB".
func QuotaText(q relay.Quota) string {
	return display.Count(q.Items) + " " + display.Agree(q.Items, "item", "items") + " and " + display.Size(q.Bytes)
}

// AllowanceText describes the mail of an account that has its own limit, or returns "".
func AllowanceText(u relay.QuotaUsage) string {
	var parts []string
	if u.Inactive.Items > 0 {
		parts = append(parts, QuotaText(u.Inactive)+" for revoked or denied hosts")
	}
	if u.Unpaired.Items > 0 {
		parts = append(parts, QuotaText(u.Unpaired)+" from unpaired senders")
	}
	return strings.Join(parts, "; ")
}

// maxNamedQueues is how many queues a status line or an alert names.
const maxNamedQueues = 3

// fullQueuesText describes the queues of list that are nearly full, or returns "".
func fullQueuesText(list []relay.QuotaUsage) string {
	var named []string
	more := 0
	for _, u := range list {
		if !u.NearlyFull() {
			continue
		}
		if len(named) == maxNamedQueues {
			more++
			continue
		}
		state := fmt.Sprintf("is nearly full (%d%%)", u.Percent)
		if u.Full {
			state = "is full and rejects mail"
		}
		named = append(named, fmt.Sprintf("%s %s: %s of %s %s, %s of %s", display.Line(u.Name()), state,
			display.Count(u.Items), display.Count(u.Limit.Items), display.Agree(u.Limit.Items, "item", "items"), display.Size(u.Bytes), display.Size(u.Limit.Bytes)))
	}
	if len(named) == 0 {
		return ""
	}
	if more > 0 {
		named = append(named, fmt.Sprintf("at least %d more", more))
	}
	return strings.Join(named, "; ") + "; see agentmbx relay admin quotas"
}
