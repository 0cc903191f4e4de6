package tables

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func scanUsage(u *store.Usage) func(Row) {
	return func(row Row) { *u = store.Usage{Items: row.Int(0), Bytes: row.Int(1)} }
}

// AddUsage returns the sum of a and b.
func AddUsage(a, b store.Usage) store.Usage {
	return store.Usage{Items: a.Items + b.Items, Bytes: a.Bytes + b.Bytes}
}

func negateUsage(u store.Usage) store.Usage { return store.Usage{Items: -u.Items, Bytes: -u.Bytes} }

func (r Reader) readTotal(name string) (int64, error) {
	return r.Conn.Int("SELECT value FROM totals WHERE name = ?", name)
}

func (t *Tx) readTotal(name string) (int64, error) { return currentValue(t.counters.loadTotal(name)) }

func (r Reader) Totals() (t store.Totals, err error) {
	err = r.Conn.Query(func(row Row) error {
		switch row.Text(0) {
		case TotalEnrolments:
			t.Enrolments = row.Int(1)
		case TotalItems:
			t.Items = row.Int(1)
		case TotalBytes:
			t.Bytes = row.Int(1)
		case totalHeld:
			t.Held = row.Int(1)
		}
		return nil
	}, "SELECT name, value FROM totals")
	return t, err
}

func (t *Tx) Totals() (totals store.Totals, err error) {
	for name, n := range map[string]*int64{
		TotalEnrolments: &totals.Enrolments, TotalItems: &totals.Items, TotalBytes: &totals.Bytes, totalHeld: &totals.Held,
	} {
		if *n, err = t.readTotal(name); err != nil {
			return totals, err
		}
	}
	return totals, nil
}

func (r Reader) QueueUsage(target wire.PublicKey) (u store.Usage, err error) {
	_, err = r.Conn.One(scanUsage(&u), "SELECT items, bytes FROM seqs WHERE target_pubkey = ?", target)
	return u, err
}

func (t *Tx) QueueUsage(target wire.PublicKey) (store.Usage, error) {
	q, err := currentValue(t.counters.loadQueue(target))
	return q.Usage, err
}

func (r Reader) ShareUsage(target, sender wire.PublicKey) (u store.Usage, err error) {
	_, err = r.Conn.One(scanUsage(&u), "SELECT items, bytes FROM shares WHERE target_pubkey = ? AND sender_pubkey = ?", target, sender)
	return u, err
}

func (t *Tx) ShareUsage(target, sender wire.PublicKey) (store.Usage, error) {
	return currentValue(t.counters.loadShare(target, sender))
}

func (r Reader) AccountUsage(account string) (u store.Usage, err error) {
	_, err = r.Conn.One(scanUsage(&u), "SELECT items, bytes FROM accounts WHERE account = ?", account)
	return u, err
}

func (t *Tx) AccountUsage(account string) (store.Usage, error) {
	return currentValue(t.counters.loadAccount(account))
}

// AccountOf returns the account that a target's queue counts against, or "" if there is none.
func (t *Tx) AccountOf(target wire.PublicKey) (string, error) {
	e, err := t.Enrolment(target)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return "", err
	}
	return e.Account, nil
}

// Charge counts a stored item in the usage of its queue, sender and account, and in the totals.
func (t *Tx) Charge(it store.Item) error {
	account, err := t.AccountOf(it.Target)
	if err != nil {
		return err
	}
	return t.counters.addItem(it, account)
}

// Uncharge reverses Charge.
func (t *Tx) Uncharge(it store.Item) error {
	account, err := t.AccountOf(it.Target)
	if err != nil {
		return err
	}
	return t.counters.subtractItems(it.Target, it.Sender, account, store.Usage{Items: 1, Bytes: it.Size}, it.Held)
}

// moveAccount moves the usage of a queue from one account to another. "" means no account.
func (t *Tx) moveAccount(target wire.PublicKey, from, to string) error {
	u, err := t.QueueUsage(target)
	if err != nil {
		return err
	}
	if err := t.counters.addAccountUsage(from, negateUsage(u)); err != nil {
		return err
	}
	return t.counters.addAccountUsage(to, u)
}
