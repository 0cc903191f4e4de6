package tables

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r Reader) NextAccount(after string) (string, error) {
	return r.Conn.findOne(TextOf, "SELECT account FROM enrolments WHERE account > ? ORDER BY account LIMIT 1", after)
}

func (r Reader) AccountEnrolments(account string, after wire.PublicKey, limit int) ([]store.Enrolment, error) {
	return r.Conn.Collect(EnrolmentOf,
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments WHERE account = ? AND host_pubkey > ? ORDER BY host_pubkey LIMIT ?"), account, after, limit)
}

// AccountHosts lists the live enrolments of an account by name. The partial index skips its revoked keys.
func (r Reader) AccountHosts(account string) ([]store.Enrolment, error) {
	return r.Conn.Collect(EnrolmentOf, r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+
		" FROM enrolments INDEXED BY enrolments_account WHERE account = ? AND revoked_at IS NULL ORDER BY lower(host_name)"), account)
}

// isPurging is the condition of the index enrolments_purging.
const isPurging = "authorized_by = '" + store.AuthorizedPurging + "' AND revoked_at IS NOT NULL"

func (r Reader) PurgingAccount() (string, error) {
	return r.Conn.findOne(TextOf, "SELECT account FROM enrolments WHERE "+isPurging+" ORDER BY account"+r.Conn.byDialect("", " NULLS FIRST")+" LIMIT 1")
}

func (r Reader) PurgingKeys(account string, after wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	ofAccount, args := equalsOrNull("account", account)
	return r.Conn.Collect(KeyOf,
		"SELECT host_pubkey FROM enrolments WHERE "+isPurging+" AND "+ofAccount+" AND host_pubkey > ? ORDER BY host_pubkey LIMIT ?", append(args, after, limit)...)
}

func (t *Tx) RemoveEnrolment(key wire.PublicKey) error {
	e, err := t.Enrolment(key)
	if err := requireFound(e.Live(), err); err != nil {
		return err
	}
	if err := t.deleteEnrolment(e); err != nil {
		return err
	}
	return t.deletePublished(key)
}

// PruneDeparted deletes the policies, published rotations and sequence numbers of a host that has
// left. Its queue must be empty.
func (t *Tx) PruneDeparted(key wire.PublicKey) error {
	if err := t.checkQueueEmpty(key); err != nil {
		return err
	}
	if err := t.deleteQueue(key); err != nil {
		return err
	}
	for _, kind := range state.PolicyKinds {
		if kind.Prune != state.WithDeparture {
			continue
		}
		if err := t.Conn.Send("DELETE FROM policies WHERE subject = ? AND kind = ?", key.String(), kind.Name); err != nil {
			return err
		}
	}
	return t.deletePublished(key)
}

// deleteEnrolment deletes the row of an enrolment and updates the counters.
func (t *Tx) deleteEnrolment(e store.Enrolment) error {
	if err := t.Conn.Run("DELETE FROM enrolments WHERE host_pubkey = ?", e.Key); err != nil {
		return err
	}
	if e.Live() {
		if err := t.counters.addTotal(TotalEnrolments, -1); err != nil {
			return err
		}
	}
	return t.moveAccount(e.Key, e.Account, "")
}

// deletePublished deletes what a host has published, and its last-seen time.
func (t *Tx) deletePublished(key wire.PublicKey) error {
	if err := t.dropSenderList(key); err != nil {
		return err
	}
	// The peers of a host that has left need its rotations to verify the mail that it sent.
	_, err := t.Policy(state.PolicyLeft, key.String())
	if errors.Is(err, store.ErrNotFound) {
		err = t.execAll(key, "DELETE FROM published_rotations WHERE publisher = ?")
	}
	if err != nil {
		return err
	}
	return t.execAll(key,
		"DELETE FROM enc_ads WHERE host_pubkey = ?",
		"DELETE FROM enc_ad_records WHERE host_pubkey = ?",
		"DELETE FROM last_seen WHERE host_pubkey = ?")
}

func (t *Tx) execAll(key wire.PublicKey, queries ...string) error {
	for _, q := range queries {
		if err := t.Conn.Send(q, key); err != nil {
			return err
		}
	}
	return nil
}

func (t *Tx) MarkPurging(key wire.PublicKey, account string, at time.Time) error {
	return t.Erasing(func() error {
		was, err := t.Enrolment(key)
		if err == nil {
			err = t.deleteEnrolment(was)
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		// Keep an earlier time: a restore recognises a rotation by it.
		at = cmp.Or(was.RevokedAt, at)
		return t.PutRevoked(store.Enrolment{Key: key, Account: account, AuthorizedBy: store.AuthorizedPurging, EnrolledAt: at, RevokedAt: at})
	})
}

func (t *Tx) checkQueueEmpty(key wire.PublicKey) error {
	u, err := t.QueueUsage(key)
	if err == nil && u.Items > 0 {
		return fmt.Errorf("the queue of %s still has %s", key.Fingerprint(), display.Plural(u.Items, "item"))
	}
	return err
}

// deleteQueue deletes the sequence numbers of a queue that has passed checkQueueEmpty.
func (t *Tx) deleteQueue(key wire.PublicKey) error {
	q, err := t.counters.loadQueue(key)
	if err != nil {
		return err
	}
	t.counters.setCounter(q, queueRow{})
	if err := t.counters.writeIfChanged(q, func(queueRow) error { return t.execAll(key, "DELETE FROM seqs WHERE target_pubkey = ?") }); err != nil {
		return err
	}
	return t.execAll(key, "DELETE FROM acked WHERE target_pubkey = ?")
}

func (t *Tx) FinishPurge(key wire.PublicKey) error {
	if err := t.checkQueueEmpty(key); err != nil {
		return err
	}
	return t.Erasing(func() error {
		n, err := t.Conn.Exec("UPDATE enrolments SET account = NULL, authorized_by = ? WHERE host_pubkey = ? AND "+isPurging, store.AuthorizedPurged, key)
		if err := requireFound(n > 0, err); err != nil {
			return err
		}
		if err := t.deleteQueue(key); err != nil {
			return err
		}
		if err := t.deletePublished(key); err != nil {
			return err
		}
		const itsLineage = "id = (SELECT lineage FROM former_keys WHERE host_pubkey = ?)"
		return t.execAll(key,
			"DELETE FROM rotations WHERE old_pubkey = ?",
			"DELETE FROM published_rotations WHERE old_pubkey = ?",
			"DELETE FROM lineages WHERE size = 1 AND "+itsLineage,
			"UPDATE lineages SET size = size - 1 WHERE "+itsLineage,
			"DELETE FROM former_keys WHERE host_pubkey = ?")
	})
}
