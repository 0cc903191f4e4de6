package relay

import (
	"cmp"
	"fmt"
	"math/big"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Quota limits the number and total size of queued and held items.
type Quota struct {
	Items int64 `json:"items"`
	Bytes int64 `json:"bytes"`
}

// withDefaults replaces the zero fields of q with those of other.
func (q Quota) withDefaults(other Quota) Quota {
	return Quota{cmp.Or(q.Items, other.Items), cmp.Or(q.Bytes, other.Bytes)}
}

func (q Quota) allows(u store.Usage) bool { return u.Items <= q.Items && u.Bytes <= q.Bytes }

// percentUsed returns u as a percentage of the item or byte limit, whichever is higher,
// rounded down.
func (q Quota) percentUsed(u store.Usage) int {
	return int(max(100*u.Items/max(q.Items, 1), 100*u.Bytes/max(q.Bytes, 1)))
}

func subtractUsage(a, b store.Usage) store.Usage {
	return store.Usage{Items: a.Items - b.Items, Bytes: a.Bytes - b.Bytes}
}

// QuotaDefaults are the limits that apply where no quota is set.
type QuotaDefaults struct {
	Host    Quota `json:"host"`
	Sender  Quota `json:"sender"` // one sender's share of a host's queue
	Account Quota `json:"account"`

	AccountHosts int64 `json:"account_hosts,omitempty"` // 0 means no limit
}

// QuotaDefaults returns the defaults, which come from the relay's Limits.
func (r *Relay) QuotaDefaults() QuotaDefaults {
	l := r.limits.Load()
	return QuotaDefaults{
		Host:    Quota{l.MaxQueueItems, l.MaxQueueBytes},
		Sender:  Quota{l.MaxSenderItems, l.MaxSenderBytes},
		Account: Quota{l.MaxOwnerItems, l.MaxOwnerBytes},

		AccountHosts: l.AccountHosts,
	}
}

// senderShare returns one sender's share of a queue with the given limit. It grows in
// proportion to a raised limit, and is never below the default.
func (d QuotaDefaults) senderShare(queue Quota) Quota {
	scale := func(share, limit, base int64) int64 {
		if limit <= base || base <= 0 {
			return share
		}
		n := big.NewInt(min(share, base)) // the product may overflow an int64
		return max(share, n.Div(n.Mul(n, big.NewInt(limit)), big.NewInt(base)).Int64())
	}
	return Quota{scale(d.Sender.Items, queue.Items, d.Host.Items), scale(d.Sender.Bytes, queue.Bytes, d.Host.Bytes)}
}

// QuotaSubject is a host or an account. Exactly one field is set.
type QuotaSubject struct {
	Host    wire.PublicKey `json:"host,omitzero"`
	Account string         `json:"account,omitempty"`
}

// Check returns [ErrBadAction] unless s names one host or one valid account.
func (s QuotaSubject) Check() error {
	if s.Host.IsZero() == (s.Account == "") {
		return fmt.Errorf("%w: specify either a host or an account", ErrBadAction)
	}
	if s.Account != "" {
		return CheckAccount(s.Account)
	}
	return nil
}

func (s QuotaSubject) policyKey() (kind, subject string) {
	if s.Account != "" {
		return state.PolicyAccountQuota, accountPrefix + s.Account
	}
	return state.PolicyHostQuota, s.Host.String()
}

// effectiveLimit returns the effective limit of s, and the quota that the operator set, whose
// zero fields select the default.
func (d QuotaDefaults) effectiveLimit(v store.Reader, s QuotaSubject) (limit, custom Quota, err error) {
	kind, subject := s.policyKey()
	custom, _, err = readPolicy[Quota](v, kind, subject)
	if s.Account != "" {
		return custom.withDefaults(d.Account), custom, err
	}
	return custom.withDefaults(d.Host), custom, err
}

// targetLimits are the effective limits on pushes to one host.
type targetLimits struct{ queue, share, account Quota }

func (r *Relay) limitsOf(v store.Reader, e store.Enrolment) (l targetLimits, err error) {
	d := r.QuotaDefaults()
	if l.queue, _, err = d.effectiveLimit(v, QuotaSubject{Host: e.Key}); err != nil {
		return l, err
	}
	l.share = d.senderShare(l.queue)
	if e.Account != "" {
		l.account, _, err = d.effectiveLimit(v, QuotaSubject{Account: e.Account})
	}
	return l, err
}
