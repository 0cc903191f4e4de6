package relay

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxQuotas is how many hosts, and how many accounts, may have a quota of their own.
const maxQuotas = 1000

// customQuotas lists the hosts and accounts that have a quota of their own.
func customQuotas(v store.Reader) (hosts, accounts []QuotaSubject, err error) {
	err = listPolicies(v, policyHostQuota, "", func(subject string, _ Quota) bool {
		if key, err := wire.ParsePublicKey(subject); err == nil {
			hosts = append(hosts, QuotaSubject{Host: key})
		}
		return true
	})
	errAccounts := listPolicies(v, policyAccountQuota, "", func(subject string, _ Quota) bool {
		accounts = append(accounts, QuotaSubject{Account: strings.TrimPrefix(subject, accountPrefix)})
		return true
	})
	return hosts, accounts, errors.Join(err, errAccounts)
}

// SetQuota sets the non-zero fields of q for a host or an account, and keeps the others.
// It applies from the next push and drops nothing that is queued. It returns
// store.ErrNotFound for a host that is not enrolled, and ErrBadAction for invalid input.
func (r *Relay) SetQuota(ctx context.Context, s QuotaSubject, q Quota, act Action) (u QuotaUsage, changed bool, err error) {
	if q == (Quota{}) || min(q.Items, q.Bytes) < 0 || q.Items > maxQuotaItems || q.Bytes > maxQuotaBytes {
		return u, false, fmt.Errorf("%w: a quota requires 1 to %s items, 1 byte to %d GiB, or both",
			ErrBadAction, display.Count(maxQuotaItems), maxQuotaBytes/gib)
	}
	return r.changeQuota(ctx, "set-quota", s, act, func(tx *txn, was QuotaUsage) (Quota, error) {
		if !was.receivesMail() {
			return q, fmt.Errorf("%w: %s is not enrolled, or was revoked: see agentmbx relay admin hosts", store.ErrNotFound, was.Name())
		}
		if was.Custom != (Quota{}) {
			return q.withDefaults(was.Custom), nil
		}
		hosts, accounts, err := customQuotas(tx)
		sameKind := hosts
		if s.Account != "" {
			sameKind = accounts
		}
		if len(sameKind) >= maxQuotas {
			err = fmt.Errorf("%w: %d %ss already have a quota: unset one, or change the default limits", ErrBadAction, maxQuotas, was.Kind)
		}
		return q, err
	})
}

// UnsetQuota returns a host or an account to the default limits.
func (r *Relay) UnsetQuota(ctx context.Context, s QuotaSubject, act Action) (u QuotaUsage, changed bool, err error) {
	return r.changeQuota(ctx, "unset-quota", s, act, func(*txn, QuotaUsage) (Quota, error) { return Quota{}, nil })
}

// changeQuota replaces the custom quota of s with what next returns.
func (r *Relay) changeQuota(ctx context.Context, op string, s QuotaSubject, act Action, next func(*txn, QuotaUsage) (Quota, error)) (u QuotaUsage, changed bool, err error) {
	if err := s.Check(); err != nil {
		return u, false, err
	}
	err = r.runAdminAction(ctx, op, act, func(tx *txn, entry *actionEntry) (_ bool, err error) {
		if u, err = r.QuotaUsage(tx, s); err != nil {
			return false, err
		}
		was := u
		q, err := next(tx, was)
		changed = err == nil && q != was.Custom
		if !changed {
			return false, err
		}
		kind, subject := was.Subject().policyKey()
		if q == (Quota{}) {
			err = tx.removePolicy(kind, subject)
		} else {
			err = tx.setPolicy(kind, subject, q)
		}
		if err != nil {
			return false, err
		}
		u, err = r.QuotaUsage(tx, s)
		entry.Change = struct {
			Host    QuotaHost `json:"host,omitzero"`
			Account string    `json:"account,omitempty"`
			From    Quota     `json:"from"`
			To      Quota     `json:"to"`
		}{u.Host, s.Account, was.Limit, u.Limit}
		return true, err
	})
	if changed && !act.Dry {
		r.fullQueues.requestScan()
	}
	return u, changed, err
}
