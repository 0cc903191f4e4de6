package service

import (
	"context"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Quotas implements [admin.API].
func (l *Local) Quotas(ctx context.Context, s relay.QuotaSubject) (admin.Quotas, error) {
	q := admin.Quotas{Defaults: l.o.Relay.QuotaDefaults()}
	err := l.o.Store.View(ctx, func(r store.Reader) (err error) {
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

// SetQuota implements [admin.API].
func (l *Local) SetQuota(ctx context.Context, a admin.SetQuotaAction) (admin.QuotaResult, error) {
	if err := a.Validate(reasonRequired); err != nil {
		return admin.QuotaResult{}, err
	}
	u, changed, err := l.o.Relay.SetQuota(ctx, a.QuotaSubject, a.Quota, a.Hosts, a.ForRelay(a.DryRun))
	if err != nil {
		return admin.QuotaResult{}, translateError(err)
	}
	return admin.QuotaResult{Quota: u, Changed: changed, Warnings: append(overQuotaWarnings(u), l.lowerLimitWarnings(ctx, u)...), DryRun: a.DryRun}, nil
}

// UnsetQuota implements [admin.API].
func (l *Local) UnsetQuota(ctx context.Context, a admin.QuotaAction) (admin.QuotaResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.QuotaResult{}, err
	}
	u, changed, err := l.o.Relay.UnsetQuota(ctx, a.QuotaSubject, a.ForRelay(a.DryRun))
	if err != nil {
		return admin.QuotaResult{}, translateError(err)
	}
	return admin.QuotaResult{Quota: u, Changed: changed, Warnings: overQuotaWarnings(u), DryRun: a.DryRun}, nil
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
			return []string{"each host of the account is still limited to " + admin.QuotaText(host) + ", unless it has its own quota"}
		}
		return nil
	}
	if u.Account == "" {
		return nil
	}
	// The quota is committed, so a failed read only costs the warning.
	if q, err := l.Quotas(ctx, relay.QuotaSubject{Account: u.Account}); err == nil && below(q.Items[0].Limit) {
		return []string{fmt.Sprintf("account %s is still limited to %s: raise its quota too", u.Account, admin.QuotaText(q.Items[0].Limit))}
	}
	return nil
}

// maxNamedQueues is how many queues a status line or an alert names.
const maxNamedQueues = 3

// describeFullQueues describes the queues of list that are nearly full, or returns "".
func (l *Local) describeFullQueues(r store.Reader, list []relay.QuotaUsage) (string, error) {
	var named []string
	more, next := 0, "see agentmbx relay admin quotas"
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
		text := fmt.Sprintf("%s %s: %s of %s %s, %s of %s", display.Line(u.Name()), state,
			humanize.Comma(u.Items), humanize.Comma(u.Limit.Items), display.Agree(u.Limit.Items, "item", "items"), display.Size(u.Bytes), display.Size(u.Limit.Bytes))
		since, err := l.readOfflineSince(r, u.Host.Key)
		if err != nil {
			return "", err
		}
		if !since.IsZero() {
			text += fmt.Sprintf(", and %s has been offline since %s", display.Line(u.Host.Name), display.Time(since))
			next = "bring the host online, or see agentmbx relay admin quotas"
		}
		named = append(named, text)
	}
	if len(named) == 0 {
		return "", nil
	}
	if more > 0 {
		named = append(named, fmt.Sprintf("at least %d more", more))
	}
	return strings.Join(named, "; ") + "; " + next, nil
}
