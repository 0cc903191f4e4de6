package tables

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func scanUsage(u *store.Usage) func(Row) {
	return func(row Row) { *u = store.Usage{Items: row.Int(0), Bytes: row.Int(1)} }
}

func negateUsage(u store.Usage) store.Usage { return store.Usage{Items: -u.Items, Bytes: -u.Bytes} }

// whereTotal selects the row of totals that ?1 names. On PostgreSQL, an update with it requires the write lock.
//
// Most commits change these rows, and PostgreSQL keeps all their versions while an old snapshot is open.
// A backward scan usually finds the newest at once; a lookup with "=" checks them all.
func (c *Conn) whereTotal() string {
	if c.remote == nil {
		return " WHERE name = ?1"
	}
	return " WHERE ctid = (SELECT ctid FROM totals WHERE name BETWEEN ?1 AND ?1 ORDER BY name DESC LIMIT 1)"
}

func (r Reader) readTotal(name string) (int64, error) {
	return r.Conn.Int("SELECT value FROM totals"+r.Conn.whereTotal(), name)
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

// accountQueues has subqueries instead of joins, so that PostgreSQL looks up each row by its
// key whatever the size of the tables was when it made the plan.
const (
	accountQueues = "SELECT " + EnrolmentColumns + ", (SELECT items" + ofHostQueue + "), (SELECT bytes" + ofHostQueue + `),
		CASE WHEN ` + hasNoSenderList + " THEN (SELECT CAST(sum(items) AS bigint)" + ofOtherAccounts + `) END,
		CASE WHEN ` + hasNoSenderList + " THEN (SELECT CAST(sum(bytes) AS bigint)" + ofOtherAccounts + `) END
		FROM enrolments e INDEXED BY enrolments_account
		WHERE account = ?1 AND revoked_at IS NULL AND (SELECT items` + ofHostQueue + ") > 0 ORDER BY lower(host_name)"

	ofHostQueue     = " FROM seqs WHERE target_pubkey = e.host_pubkey"
	hasNoSenderList = "(SELECT 1 FROM sender_lists WHERE target_pubkey = e.host_pubkey) IS NULL"
	ofOtherAccounts = ` FROM shares WHERE target_pubkey = e.host_pubkey AND sender_pubkey <> ?2
		AND coalesce((SELECT coalesce(s.account, e.account) FROM enrolments s WHERE s.host_pubkey = sender_pubkey), '') <> e.account`
)

func (t *Tx) AccountQueues(account string, relayKey wire.PublicKey) ([]store.AccountQueue, error) {
	if err := t.counters.flush(); err != nil {
		return nil, err
	}
	return t.Reader.AccountQueues(account, relayKey)
}

func (r Reader) AccountQueues(account string, relayKey wire.PublicKey) ([]store.AccountQueue, error) {
	return r.Conn.Collect(func(row Row) store.AccountQueue {
		return store.AccountQueue{
			Host:     EnrolmentOf(row),
			Usage:    store.Usage{Items: row.Int(10), Bytes: row.Int(11)},
			Unpaired: store.Usage{Items: row.Int(12), Bytes: row.Int(13)},
		}
	}, r.Conn.EnrolmentQuery(accountQueues), account, relayKey)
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
