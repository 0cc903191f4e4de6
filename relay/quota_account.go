package relay

import (
	"cmp"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The store counts all mail for an account's hosts. This file divides that total into classes.
// Inactive mail has an allowance outside the account's quota, and unpaired mail is limited to a
// part of it. A push needs the classes only if it would not fit by the total.

type mailClass int

const (
	ordinaryMail mailClass = iota
	inactiveMail           // for a revoked or denied host
	unpairedMail           // from another account, for a live host without a sender list; also in its host's class
	mailClasses
)

const (
	// inactiveQuotas is the allowance for inactive mail, as a multiple of the account's quota.
	inactiveQuotas = 3
	// unpairedDivisor limits new unpaired mail to a fraction of a host's or an account's quota.
	unpairedDivisor = 10
)

// usageByClass is the mail of an account or a queue.
type usageByClass [mailClasses]store.Usage

func (u *usageByClass) add(host *hostMail, class mailClass, more store.Usage) {
	u[host.class] = u[host.class].Plus(more)
	if class == unpairedMail {
		u[unpairedMail] = u[unpairedMail].Plus(more)
	}
}

// excess returns the inactive mail that exceeds its allowance.
func (u usageByClass) excess(quota Quota) store.Usage {
	return quota.times(inactiveQuotas).excess(u[inactiveMail])
}

// counted returns the mail that counts against an account's quota.
func (u usageByClass) counted(quota Quota) store.Usage {
	return u[ordinaryMail].Plus(u.excess(quota))
}

// inactiveDemand returns the usage that must fit the quota if a denied host is to get more mail.
// An account that is over its quota gets none, or each denial that ends could add another quota.
func (u usageByClass) inactiveDemand(quota Quota) store.Usage {
	if counted := u.counted(quota); !quota.allows(counted) {
		return counted
	}
	return u[inactiveMail]
}

func (q Quota) times(n int64) Quota { return Quota{Items: n * q.Items, Bytes: n * q.Bytes} }

func (q Quota) dividedBy(n int64) Quota { return Quota{Items: q.Items / n, Bytes: q.Bytes / n} }

func (q Quota) excess(u store.Usage) store.Usage {
	return store.Usage{Items: max(u.Items-q.Items, 0), Bytes: max(u.Bytes-q.Bytes, 0)}
}

// allowsUnpaired reports whether u is within the part of q that unpaired mail may use. A single
// item may use more, so that a small quota does not refuse all such mail.
func (q Quota) allowsUnpaired(u store.Usage) bool {
	if u.Items == 1 {
		return q.allows(u)
	}
	return q.dividedBy(unpairedDivisor).allows(u)
}

// isUnpaired reports whether mail from sender to target is unpairedMail. It must agree with
// [store.AccountQueue]. A hosted relay serves no sender without an account. Elsewhere, such
// senders are usual, and their mail is ordinary.
func isUnpaired(v store.Reader, target store.Enrolment, sender wire.PublicKey) (bool, error) {
	if target.Account == "" || !target.Live() {
		return false, nil
	}
	if listed, _, err := v.Accepts(target.Key, sender); err != nil || listed {
		return false, err
	}
	from, err := v.Enrolment(sender)
	if errors.Is(err, store.ErrNotFound) {
		in, err := v.Info()
		return sender != in.RelayKey, err
	}
	return from.Account != "" && from.Account != target.Account, err
}

// isInactive reports whether a host is revoked or denied.
func isInactive(v store.Reader, e store.Enrolment, now time.Time) (bool, error) {
	if !e.Live() {
		return true, nil
	}
	if _, err := v.Denied(e.Key.Fingerprint(), e.ClientID, now); !errors.Is(err, store.ErrNotFound) {
		return err == nil, err
	}
	return issuerDenied(v, e, now)
}

// accountMail is the mail for an account's hosts, as one transaction sees it.
type accountMail struct {
	v      store.Reader
	now    time.Time
	total  usageByClass
	queues map[wire.PublicKey]*hostMail
}

type hostMail struct {
	name  string
	class mailClass // ordinaryMail or inactiveMail
	usage usageByClass
}

func readAccountMail(v store.Reader, account string, now time.Time) (*accountMail, error) {
	m := &accountMail{v: v, now: now, queues: map[wire.PublicKey]*hostMail{}}
	rest, errUsage := v.AccountUsage(account)
	in, errInfo := v.Info()
	if err := cmp.Or(errUsage, errInfo); err != nil {
		return nil, err
	}
	queues, err := v.AccountQueues(account, in.RelayKey)
	if err != nil {
		return nil, err
	}
	store.PrefetchEach(v, queues, func(q store.AccountQueue) { _, _ = isInactive(v, q.Host, now) })
	for _, q := range queues {
		host, err := m.queueOf(q.Host)
		if err != nil {
			return nil, err
		}
		m.add(host, unpairedMail, q.Unpaired)
		m.add(host, host.class, subtractUsage(q.Usage, q.Unpaired))
		rest = subtractUsage(rest, q.Usage)
	}
	m.total[inactiveMail] = m.total[inactiveMail].Plus(rest) // what no live host has is for revoked ones
	return m, nil
}

func (m *accountMail) add(host *hostMail, class mailClass, u store.Usage) {
	host.usage.add(host, class, u)
	m.total.add(host, class, u)
}

func (m *accountMail) queueOf(e store.Enrolment) (*hostMail, error) {
	if host := m.queues[e.Key]; host != nil {
		return host, nil
	}
	inactive, err := isInactive(m.v, e, m.now)
	if err != nil {
		return nil, err
	}
	host := &hostMail{name: e.Name}
	if inactive {
		host.class = inactiveMail
	}
	m.queues[e.Key] = host
	return host, nil
}

// queueChange is an item that enters a queue or, with negative usage, leaves it.
type queueChange struct {
	target store.Enrolment
	sender wire.PublicKey
	usage  store.Usage
}

// classify returns the queue and the class of mail that c changes.
func (m *accountMail) classify(c queueChange) (*hostMail, mailClass, error) {
	host, err := m.queueOf(c.target)
	if err != nil {
		return nil, 0, err
	}
	unpaired, err := isUnpaired(m.v, c.target, c.sender)
	if unpaired {
		return host, unpairedMail, err
	}
	return host, host.class, err
}

// totalAfter returns what the total would be after the changes.
func (m *accountMail) totalAfter(changes []queueChange) (usageByClass, error) {
	total := m.total
	for _, c := range changes {
		host, class, err := m.classify(c)
		if err != nil {
			return total, err
		}
		total.add(host, class, c.usage)
	}
	return total, nil
}

// describeLargest names what uses most of the quota, in the unit by which wanted exceeds it.
// If that is the target's queue, it returns only the target's name.
func (m *accountMail) describeLargest(target string, quota Quota, wanted store.Usage) string {
	size := func(u store.Usage) int64 {
		if wanted.Items > quota.Items {
			return u.Items
		}
		return u.Bytes
	}
	var name string
	var largest int64
	for _, host := range m.queues {
		n := size(host.usage[ordinaryMail])
		if cmp.Or(cmp.Compare(n, largest), cmp.Compare(name, host.name)) > 0 {
			name, largest = host.name, n
		}
	}
	switch {
	case size(m.total.excess(quota)) > largest:
		return "this account, mostly by mail for its revoked or denied hosts"
	case name == target:
		return target
	case largest == 0:
		return "this account"
	}
	return name + ", the account's largest queue"
}

// mailOfAccount reads an account's mail once per transaction. countChange keeps it up to date.
func (tx *txn) mailOfAccount(account string) (*accountMail, error) {
	if m := tx.accountMail[account]; m != nil {
		return m, nil
	}
	m, err := readAccountMail(tx, account, tx.r.now())
	if err != nil {
		return nil, err
	}
	if tx.accountMail == nil {
		tx.accountMail = map[string]*accountMail{}
	}
	tx.accountMail[account] = m
	return m, nil
}

// countChange records that an item was inserted (n is 1) or dropped (n is -1).
func (tx *txn) countChange(it store.Item, n int64) error {
	if len(tx.accountMail) == 0 {
		return nil
	}
	target, err := tx.Enrolment(it.Target)
	m := tx.accountMail[target.Account]
	if err != nil || m == nil {
		return ignoreNotFound(err)
	}
	c := queueChange{target, it.Sender, store.Usage{Items: n, Bytes: n * it.Size}}
	host, class, err := m.classify(c)
	if err != nil {
		return err
	}
	m.add(host, class, c.usage)
	return nil
}
