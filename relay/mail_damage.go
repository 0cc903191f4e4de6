package relay

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DamageProblem is the entry of Status.Problems for a damaged database; see [DamageText].
const DamageProblem = "the database is damaged: stop the relay and restore a backup with agentmbx relay restore"

// DamageText returns [DamageProblem] or, on Railway, the text that replaces it.
func DamageText() string {
	return display.Advice(DamageProblem, "the database is damaged: restore a backup with agentmbx relay restore latest --restart --force")
}

// Damaged reports whether a read or write has found the database corrupt.
func (r *Relay) Damaged() bool { return r.store.Damage() != nil }

// QuarantineDamaged checks every queued and held item against its hash and
// quarantines those that differ. It reads all mail, without delaying other calls.
func (r *Control) QuarantineDamaged(ctx context.Context) error {
	return r.store.ScanItems(ctx, func(it store.Item) error { return r.quarantineItems(ctx, []store.Item{it}) })
}

// quarantineItems quarantines items that a read found damaged, in one transaction.
func (r *Relay) quarantineItems(ctx context.Context, items []store.Item) error {
	err := r.update(ctx, func(tx *txn) error {
		now := r.now()
		entry := newActionEntry("hold", store.ActorIntegrity, "damaged on disk", now)
		for _, it := range items {
			damaged, err := tx.quarantineIfDamaged(it, now)
			if err := ignoreNotFound(err); err != nil {
				return err
			}
			if !damaged {
				continue
			}
			o := Outcome{ItemRef: ItemRef{it.Target, it.Seq, it.ID}}
			if !it.Held { // a new copy of a held item would bypass the operator's hold
				if o.Notice, err = tx.returnToSender(it, now); err != nil {
					return err
				}
			}
			entry.addItem(it, o)
		}
		if entry.Items == 0 {
			return nil
		}
		return tx.logAction(entry)
	})
	if err != nil {
		return fmt.Errorf("quarantine damaged items: %w", err)
	}
	r.log.Error("damaged items were quarantined; see agentmbx relay admin quarantine, and check the disk",
		"items", len(items), "target", items[0].Target.Fingerprint(), "seq", items[0].Seq)
	return nil
}

// quarantineIfDamaged checks the stored copy of an item and reports whether it has
// just been quarantined as damaged.
func (tx *txn) quarantineIfDamaged(it store.Item, now time.Time) (bool, error) {
	if damaged, err := tx.QuarantineDamaged(it, now); err != nil || !damaged {
		return false, err
	}
	it.Held = true
	return true, tx.emitEffect(Effect{Kind: Damaged, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}

// returnToSender lets the sender push a damaged item again, and sends it the signed
// expiry notice, because 0.5.x hosts never resend accepted mail on their own. It
// returns one of the Notice constants, or "" if the notice has to wait until the item
// is discarded or expires.
func (tx *txn) returnToSender(it store.Item, now time.Time) (string, error) {
	if err := tx.ForgetItem(it); err != nil || tx.r.lacksKey() {
		return "", err
	}
	it.Held = true
	notice, result, err := tx.makeNotice(it, now, now, wire.MakeExpiryNotice)
	if err != nil || result == noticeOverQuota {
		return "", err
	}
	if result == NoticeQueued {
		err = tx.queueNotice(notice)
	}
	return result, err
}

// refuseDamaged sets o.Problem if a held item is damaged and so cannot be released. Because
// the operator asked for its delivery, the sender may then push it again.
func (tx *txn) refuseDamaged(o *Outcome, it store.Item, now time.Time) error {
	if _, err := tx.quarantineIfDamaged(it, now); err != nil {
		return err
	}
	held, err := tx.HeldItem(it.Target, it.Seq)
	if err != nil || held.Actor != store.ActorIntegrity {
		return err
	}
	o.Problem = ProblemDamaged
	o.Notice, err = tx.returnToSender(it, now)
	return err
}
