package relay

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Kinds of QuotaUsage.
const (
	QuotaOfHost    = "host"
	QuotaOfAccount = "account"
	QuotaOfSender  = "sender" // one sender's share of a host's queue
)

// QuotaHost identifies a host in a QuotaUsage.
type QuotaHost struct {
	Key         wire.PublicKey `json:"key"`
	Fingerprint string         `json:"fingerprint"`
	Name        string         `json:"name"`
	Live        bool           `json:"live"` // enrolled and not revoked
}

// QuotaUsage is an effective limit and how much of it is used.
type QuotaUsage struct {
	Kind    string    `json:"kind"`
	Host    QuotaHost `json:"host,omitzero"`
	Sender  QuotaHost `json:"sender,omitzero"`
	Account string    `json:"account,omitempty"` // the account with the quota, or the host's account
	Items   int64     `json:"items"`
	Bytes   int64     `json:"bytes"`
	Limit   Quota     `json:"limit"`
	// Percent is the usage of the item limit or the byte limit, whichever is higher. It
	// exceeds 100 if the limit was lowered below the usage.
	Percent int `json:"percent"`
	// Full is true if the limit is reached, or an item that was rejected in the last
	// hour would still not fit.
	Full bool `json:"full"`
	// Custom is the quota that the operator set. A zero field selects the default.
	Custom Quota `json:"custom,omitzero"`
	// SenderLimit is one sender's share of a host's Limit.
	SenderLimit Quota `json:"sender_limit,omitzero"`
	// Inactive is an account's mail for revoked or denied hosts. Unpaired is its mail from other
	// accounts for hosts without a sender list. Items and Bytes include only the part of Inactive
	// that exceeds its allowance.
	Inactive Quota `json:"inactive,omitzero"`
	Unpaired Quota `json:"unpaired,omitzero"`
	// Hosts is an account's limit of hosts. It does not affect Percent or Full.
	Hosts HostLimit `json:"hosts,omitzero"`
}

// Subject returns the host or account whose quota determines the limit.
func (u QuotaUsage) Subject() QuotaSubject {
	if u.Kind == QuotaOfAccount {
		return QuotaSubject{Account: u.Account}
	}
	return QuotaSubject{Host: u.Host.Key}
}

// Name describes what the limit applies to. The result is untrusted text.
func (u QuotaUsage) Name() string {
	host := fmt.Sprintf("host %s (%s)", cmp.Or(u.Host.Name, "-"), u.Host.Fingerprint)
	switch u.Kind {
	case QuotaOfAccount:
		return "account " + u.Account
	case QuotaOfSender:
		return fmt.Sprintf("the share of %s (%s) at %s", cmp.Or(u.Sender.Name, "-"), u.Sender.Fingerprint, host)
	}
	return host
}

// NearlyFull reports whether u is full or has reached 80% of its limit. It is false for
// a revoked host, which receives no mail.
func (u QuotaUsage) NearlyFull() bool { return u.hasReached(nearlyFullPercent) }

// hasReached is [QuotaUsage.NearlyFull] for any percentage.
func (u QuotaUsage) hasReached(percent int) bool {
	if !u.receivesMail() {
		return false
	}
	return u.Full || u.Percent >= percent
}

func (u QuotaUsage) receivesMail() bool {
	switch u.Kind {
	case QuotaOfAccount:
		return true
	case QuotaOfHost:
		return u.Host.Live
	}
	return u.Host.Live && u.Sender.Live
}

func sortFullestFirst(list []QuotaUsage) {
	rank := func(u QuotaUsage) int {
		if u.Full {
			return max(u.Percent, 100)
		}
		return u.Percent
	}
	slices.SortFunc(list, func(a, b QuotaUsage) int {
		if c := cmp.Compare(rank(b), rank(a)); c != 0 {
			return c
		}
		return cmp.Compare(a.Name(), b.Name())
	})
}

func quotaHost(v store.Reader, key wire.PublicKey) (h QuotaHost, account string, err error) {
	e, err := v.Enrolment(key)
	return QuotaHost{key, key.Fingerprint(), e.Name, err == nil && e.Live()}, e.Account, ignoreNotFound(err)
}

// QuotaUsage returns the effective limit and the usage of a host or an account in v. A
// former key selects its host.
func (r *Control) QuotaUsage(v store.Reader, s QuotaSubject) (u QuotaUsage, err error) {
	if err := r.fullQueues.readHints(v); err != nil {
		return u, err
	}
	if s.Account == "" {
		if s.Host, err = CurrentKey(v, s.Host); err != nil {
			return u, err
		}
	}
	if u, err = r.usageOf(v, queueID{QuotaSubject: s}); err != nil {
		return u, err
	}
	return r.withHostLimit(v, u)
}

// withHostLimit sets u.Hosts for an account. usageOf omits it, because the scan for full queues does not need it.
func (r *Control) withHostLimit(v store.Reader, u QuotaUsage) (_ QuotaUsage, err error) {
	if u.Kind == QuotaOfAccount {
		u.Hosts, err = r.hostLimit(v, u.Account)
	}
	return u, err
}

func (r *Control) usageOf(v store.Reader, id queueID) (QuotaUsage, error) {
	u, err := r.storedUsage(v, id)
	if err != nil {
		return u, err
	}
	return r.applyAllowances(v, u)
}

// applyAllowances reduces an account's stored usage to what counts against its quota.
func (r *Control) applyAllowances(v store.Reader, u QuotaUsage) (QuotaUsage, error) {
	if u.Kind != QuotaOfAccount || u.Items == 0 {
		return u, nil
	}
	m, err := readAccountMail(v, u.Account, r.now())
	if err != nil {
		return u, err
	}
	inactive, unpaired := m.total[inactiveMail], m.total[unpairedMail]
	u.Inactive = Quota{Items: inactive.Items, Bytes: inactive.Bytes}
	u.Unpaired = Quota{Items: unpaired.Items, Bytes: unpaired.Bytes}
	r.setUsed(&u, m.total.counted(u.Limit))
	return u, nil
}

func (r *Control) setUsed(u *QuotaUsage, used store.Usage) {
	rejected := r.fullQueues.lastRejected(queueID{u.Subject(), u.Sender.Key}, r.now())
	u.Items, u.Bytes, u.Percent = used.Items, used.Bytes, u.Limit.percentUsed(used)
	u.Full = u.Percent >= 100 || !u.Limit.allows(used.Plus(rejected))
}

// storedUsage returns the usage of id by the store's counters alone.
func (r *Control) storedUsage(v store.Reader, id queueID) (u QuotaUsage, err error) {
	d := r.QuotaDefaults()
	if u.Limit, u.Custom, err = d.effectiveLimit(v, id.QuotaSubject); err != nil {
		return u, err
	}
	if id.Account == "" {
		if u.Host, u.Account, err = quotaHost(v, id.Host); err != nil {
			return u, err
		}
	}
	var used store.Usage
	switch {
	case id.Account != "":
		u.Kind, u.Account = QuotaOfAccount, id.Account
		used, err = v.AccountUsage(id.Account)
	case id.sender.IsZero():
		share := d.senderShare(u.Limit)
		u.Kind, u.SenderLimit = QuotaOfHost, Quota{min(share.Items, u.Limit.Items), min(share.Bytes, u.Limit.Bytes)}
		used, err = v.QueueUsage(id.Host)
	default:
		u.Kind, u.Limit, u.Custom = QuotaOfSender, d.senderShare(u.Limit), Quota{}
		if u.Sender, _, err = quotaHost(v, id.sender); err != nil {
			return u, err
		}
		current, errCurrent := v.ShareUsage(id.Host, id.sender)
		former, errFormer := v.FormerShareUsage(id.Host, id.sender)
		used, err = current.Plus(former), cmp.Or(errCurrent, errFormer)
	}
	r.setUsed(&u, used)
	return u, err
}

// Quotas returns the hosts and accounts that have a custom quota, and the nearly full
// entries of [Control.FullQueues], fullest first.
func (r *Control) Quotas(v store.Reader) ([]QuotaUsage, error) {
	list, err := r.FullQueues(v)
	if err != nil {
		return nil, err
	}
	for i, u := range list {
		if list[i], err = r.withHostLimit(v, u); err != nil {
			return nil, err
		}
	}
	list = slices.DeleteFunc(list, func(u QuotaUsage) bool { return u.HasCustom() || !u.NearlyFull() })
	hosts, accounts, err := customQuotas(v)
	if err != nil {
		return nil, err
	}
	for _, s := range slices.Concat(hosts, accounts) {
		u, err := r.usageOf(v, queueID{QuotaSubject: s})
		if err == nil {
			u, err = r.withHostLimit(v, u)
		}
		if err != nil {
			return nil, err
		}
		list = append(list, u)
	}
	sortFullestFirst(list)
	return list, nil
}
