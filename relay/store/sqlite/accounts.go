package sqlite

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	_ store.AccountReader = reader{}
	_ store.AccountTx     = (*tx)(nil)
)

func (r reader) NextAccount(after string) (account string, err error) {
	ok, err := r.c.one(func(row row) { account = row.text(0) }, "SELECT account FROM enrolments WHERE account > ? ORDER BY account LIMIT 1", after)
	return account, found(ok, err)
}

func (r reader) AccountEnrolments(account string, after wire.PublicKey, limit int) (list []store.Enrolment, err error) {
	err = r.c.query(func(row row) error { list = append(list, enrolment(row)); return nil },
		r.c.enrolments("SELECT "+enrolmentColumns+" FROM enrolments WHERE account = ? AND host_pubkey > ? ORDER BY host_pubkey LIMIT ?"), account, after, limit)
	return list, err
}

// purging is the condition of the index enrolments_purging.
const purging = "authorized_by = '" + store.AuthorizedPurging + "' AND revoked_at IS NOT NULL"

func (r reader) PurgingAccount() (account string, err error) {
	ok, err := r.c.one(func(row row) { account = row.text(0) }, "SELECT account FROM enrolments WHERE "+purging+" ORDER BY account LIMIT 1")
	return account, found(ok, err)
}

func (r reader) PurgingKeys(account string, after wire.PublicKey, limit int) (keys []wire.PublicKey, err error) {
	err = r.c.query(func(row row) error { keys = append(keys, row.key(0)); return nil },
		"SELECT host_pubkey FROM enrolments WHERE "+purging+" AND account IS ? AND host_pubkey > ? ORDER BY host_pubkey LIMIT ?", optional(account), after, limit)
	return keys, err
}

func (r reader) QueueItems(target wire.PublicKey, after int64, limit int) (list []store.Item, err error) {
	const where = " WHERE target_pubkey = ?1 AND seq > ?2"
	err = r.c.query(func(row row) error {
		it := item(row)
		it.Held = row.int(10) == 1
		list = append(list, it)
		return nil
	}, "SELECT "+itemColumns+", 0 FROM items"+where+" UNION ALL SELECT "+itemColumns+", 1 FROM quarantine"+where+" ORDER BY seq LIMIT ?3", target, after, limit)
	return list, err
}

func (t *tx) RemoveEnrolment(key wire.PublicKey) error {
	e, err := t.Enrolment(key)
	if err := found(e.Live(), err); err != nil {
		return err
	}
	if err := t.deleteEnrolment(e); err != nil {
		return err
	}
	return t.deletePublished(key)
}

// deleteEnrolment deletes the row of an enrolment and updates the counters.
func (t *tx) deleteEnrolment(e store.Enrolment) error {
	if _, err := t.c.exec("DELETE FROM enrolments WHERE host_pubkey = ?", e.Key); err != nil {
		return err
	}
	if e.Live() {
		if err := t.counters.addTotal(totalEnrolments, -1); err != nil {
			return err
		}
	}
	u, err := t.QueueUsage(e.Key)
	if err != nil {
		return err
	}
	return t.moveAccount(e.Account, "", u)
}

// putRevoked inserts a revoked enrolment. PutEnrolment would make it live.
func (t *tx) putRevoked(e store.Enrolment) error {
	if err := t.putEnrolment(e, ""); err != nil {
		return err
	}
	u, err := t.QueueUsage(e.Key)
	if err != nil {
		return err
	}
	return t.moveAccount("", e.Account, u)
}

// deletePublished deletes what a host has published, and its last-seen time.
func (t *tx) deletePublished(key wire.PublicKey) error {
	if err := t.dropSenderList(key); err != nil {
		return err
	}
	return t.execAll(key,
		"DELETE FROM enc_ads WHERE host_pubkey = ?",
		"DELETE FROM enc_ad_records WHERE host_pubkey = ?",
		"DELETE FROM published_rotations WHERE publisher = ?",
		"DELETE FROM last_seen WHERE host_pubkey = ?")
}

func (t *tx) execAll(key wire.PublicKey, queries ...string) error {
	for _, q := range queries {
		if _, err := t.c.exec(q, key); err != nil {
			return err
		}
	}
	return nil
}

func (t *tx) MarkPurging(key wire.PublicKey, account string, at time.Time) error {
	return t.leaveNothing(func() error {
		was, err := t.Enrolment(key)
		if err == nil {
			err = t.deleteEnrolment(was)
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		// An earlier time stays: a restore recognises a rotation by it.
		at = cmp.Or(was.RevokedAt, at)
		return t.putRevoked(store.Enrolment{Key: key, Account: account, AuthorizedBy: store.AuthorizedPurging, EnrolledAt: at, RevokedAt: at})
	})
}

func (t *tx) FinishPurge(key wire.PublicKey) error {
	q, err := t.counters.queue(key)
	if err != nil {
		return err
	}
	if q.now.Items > 0 {
		return fmt.Errorf("the queue of %s still has %d items", key.Fingerprint(), q.now.Items)
	}
	return t.leaveNothing(func() error {
		n, err := t.c.exec("UPDATE enrolments SET account = NULL, authorized_by = ? WHERE host_pubkey = ? AND "+purging, store.AuthorizedPurged, key)
		if err := found(n > 0, err); err != nil {
			return err
		}
		set(t.counters, q, queueRow{})
		if err := put(t.counters, q, func(queueRow) error { return t.execAll(key, "DELETE FROM seqs WHERE target_pubkey = ?") }); err != nil {
			return err
		}
		if err := t.deletePublished(key); err != nil {
			return err
		}
		const itsLineage = "id = (SELECT lineage FROM former_keys WHERE host_pubkey = ?)"
		return t.execAll(key,
			"DELETE FROM acked WHERE target_pubkey = ?",
			"DELETE FROM rotations WHERE old_pubkey = ?",
			"DELETE FROM published_rotations WHERE old_pubkey = ?",
			"DELETE FROM lineages WHERE size = 1 AND "+itsLineage,
			"UPDATE lineages SET size = size - 1 WHERE "+itsLineage,
			"DELETE FROM former_keys WHERE host_pubkey = ?")
	})
}
