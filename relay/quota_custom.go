package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxQuotas is how many hosts, and how many accounts, may have a quota of their own.
const maxQuotas = 1000

// customQuota is the stored quota of a host or an account. A zero field selects the default.
type customQuota struct {
	Quota
	Hosts int64 `json:"hosts,omitempty"`
}

func (u QuotaUsage) customQuota() customQuota { return customQuota{u.Custom, u.Hosts.Custom} }

// HasCustom reports whether the operator has set any of the limits.
func (u QuotaUsage) HasCustom() bool { return u.customQuota() != customQuota{} }

// customQuotas lists the hosts and accounts that have a quota of their own.
func customQuotas(v store.Reader) (hosts, accounts []QuotaSubject, err error) {
	err = listPolicies(v, state.PolicyHostQuota, "", func(subject string, _ Quota) bool {
		if key, err := wire.ParsePublicKey(subject); err == nil {
			hosts = append(hosts, QuotaSubject{Host: key})
		}
		return true
	})
	errAccounts := listPolicies(v, state.PolicyAccountQuota, "", func(subject string, _ Quota) bool {
		accounts = append(accounts, QuotaSubject{Account: strings.TrimPrefix(subject, accountPrefix)})
		return true
	})
	return hosts, accounts, errors.Join(err, errAccounts)
}

// SetQuota sets the non-zero fields of q for a host or an account, and keeps the others. Unless maxHosts is 0,
// it also sets an account's limit of hosts. It applies from the next push, and removes no mail and no host. It
// returns store.ErrNotFound for a host that is not enrolled, and ErrBadAction for invalid input.
func (r *Control) SetQuota(ctx context.Context, s QuotaSubject, q Quota, maxHosts int64, act Action) (u QuotaUsage, changed bool, err error) {
	if maxHosts != 0 && s.Account == "" {
		return u, false, fmt.Errorf("%w: only an account can have a limit of hosts", ErrBadAction)
	}
	if maxHosts < 0 || maxHosts > maxQuotaHosts {
		return u, false, fmt.Errorf("%w: a limit of hosts must be 1 to %s", ErrBadAction, humanize.Comma(maxQuotaHosts))
	}
	given := customQuota{q, maxHosts}
	if given == (customQuota{}) || min(q.Items, q.Bytes) < 0 || q.Items > maxQuotaItems || q.Bytes > maxQuotaBytes {
		return u, false, fmt.Errorf("%w: a quota requires 1 to %s items, 1 byte to %d GiB, or both",
			ErrBadAction, humanize.Comma(maxQuotaItems), maxQuotaBytes/gib)
	}
	return r.changeQuota(ctx, "set-quota", s, act, func(tx *txn, was QuotaUsage) (customQuota, error) {
		if !was.receivesMail() {
			return given, fmt.Errorf("%w: %s is not enrolled, or was revoked: see agentmbx relay admin hosts", store.ErrNotFound, was.Name())
		}
		if was.HasCustom() {
			return customQuota{q.withDefaults(was.Custom), cmp.Or(maxHosts, was.Hosts.Custom)}, nil
		}
		hosts, accounts, err := customQuotas(tx)
		sameKind := hosts
		if s.Account != "" {
			sameKind = accounts
		}
		if len(sameKind) >= maxQuotas {
			err = fmt.Errorf("%w: %d %ss already have a quota: unset one, or change the default limits", ErrBadAction, maxQuotas, was.Kind)
		}
		return given, err
	})
}

// UnsetQuota returns a host or an account to the default limits.
func (r *Control) UnsetQuota(ctx context.Context, s QuotaSubject, act Action) (u QuotaUsage, changed bool, err error) {
	return r.changeQuota(ctx, "unset-quota", s, act, func(*txn, QuotaUsage) (customQuota, error) { return customQuota{}, nil })
}

// changeQuota replaces the custom quota of s with what next returns.
func (r *Control) changeQuota(ctx context.Context, op string, s QuotaSubject, act Action, next func(*txn, QuotaUsage) (customQuota, error)) (u QuotaUsage, changed bool, err error) {
	if err := s.Check(); err != nil {
		return u, false, err
	}
	err = r.runAdminAction(ctx, op, act, func(tx *txn, entry *actionEntry) (_ bool, err error) {
		if u, err = r.QuotaUsage(tx, s); err != nil {
			return false, err
		}
		was := u
		q, err := next(tx, was)
		changed = err == nil && q != was.customQuota()
		if !changed {
			return false, err
		}
		kind, subject := was.Subject().policyKey()
		if q == (customQuota{}) {
			err = tx.removePolicy(kind, subject)
		} else {
			err = tx.setPolicy(kind, subject, q)
		}
		if err != nil {
			return false, err
		}
		u, err = r.QuotaUsage(tx, s)
		entry.Change = struct {
			Host    QuotaHost   `json:"host,omitzero"`
			Account string      `json:"account,omitempty"`
			From    customQuota `json:"from"`
			To      customQuota `json:"to"`
		}{u.Host, s.Account, customQuota{was.Limit, was.Hosts.Limit}, customQuota{u.Limit, u.Hosts.Limit}}
		return true, err
	})
	if changed && !act.Dry {
		r.fullQueues.requestScan()
	}
	return u, changed, err
}
