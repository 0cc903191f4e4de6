package merge

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// revokedSenderReason is the hold reason of an item that a revoked key has sent.
const revokedSenderReason = "sent with a revoked key, to a store that lacked the revocation"

// mailMerger appends the replaced store's queued items, or those in the bucket, to the backup's queues.
type mailMerger struct {
	*merger
	hostOf          func(wire.PublicKey) (mailHost, error)
	isStolen        func(wire.PublicKey) (bool, error)
	replacedRevoked map[wire.PublicKey]bool
}

// mailHost is what the merged store knows about an item's sender or target.
type mailHost struct {
	enrolment  store.Enrolment // zero if the key has none
	currentKey wire.PublicKey
}

// mailSteps preserve the queued mail that the backup lacks, because its senders may be gone.
func (m *merger) mailSteps() []revocation.Step {
	if m.replacedRecord == nil {
		return nil
	}
	return []revocation.Step{{What: "queued mail", Merge: m.mergeQueuedMail}}
}

func (m *merger) mergeQueuedMail() error {
	ctx := m.tx.Conn.Context()
	defer m.ignoreContext()() // the outer scan watches it
	mm := m.newMailMerger()
	for _, e := range m.replacedRecord.Revoked {
		mm.replacedRevoked[e.Key] = true
	}
	if err := m.setPageLimit(); err != nil {
		return err
	}
	if m.opts.Salvage != nil {
		return m.opts.Salvage.EachQueued(ctx, mm.mergeItem)
	}
	return m.replaced.Conn.Query(mm.mergeItem, "SELECT "+tables.ItemColumns+", wire FROM items ORDER BY target_pubkey, seq")
}

func (m *merger) newMailMerger() mailMerger {
	return mailMerger{merger: m, hostOf: tables.Memoize(m.readMailHost), isStolen: tables.Memoize(m.readStolen), replacedRevoked: map[wire.PublicKey]bool{}}
}

// ignoreContext makes the queries of the merged store faster, because a cancellable one costs a goroutine.
func (m *merger) ignoreContext() (undo func()) {
	ctx := m.tx.Conn.Context()
	m.tx.Conn.Ctx = nil
	return func() { m.tx.Conn.Ctx = ctx }
}

// setPageLimit converts Options.MaxMailBytes to a size of the merged file, before the first mail is added.
func (m *merger) setPageLimit() (err error) {
	if m.opts.MaxMailBytes != 0 && m.maxPages == 0 {
		m.maxPages, err = m.tx.Conn.Int("SELECT page_count + ? / page_size FROM pragma_page_count, pragma_page_size", m.opts.MaxMailBytes)
	}
	return err
}

func (m *merger) readMailHost(key wire.PublicKey) (h mailHost, err error) {
	if h.enrolment, err = m.tx.Enrolment(key); err != nil && !errors.Is(err, store.ErrNotFound) {
		return h, err
	}
	h.currentKey, err = m.tx.CurrentKey(key)
	return h, err
}

// mergeItem preserves one row of the replaced store's items, or counts it as mail to resend.
func (mm mailMerger) mergeItem(row tables.Row) error {
	it := tables.ItemWithWireOf(row)
	sender, lacked, err := mm.findLacked(&it)
	if !lacked || err != nil {
		return err
	}
	wholeKeys := len(row.Bytes(0)) == len(it.Target) && len(row.Bytes(4)) == len(it.Sender)
	// An item that is left out gets no dedup row, so that its sender can push it again.
	switch {
	case !wholeKeys || !isValidItem(it):
		mm.result.DamagedMail++
		mm.result.NewerMail++
		return nil
	case mm.opts.WithoutMail:
		mm.result.NewerMail++
		return nil
	}
	if _, err := mm.insertQueued(it, sender); err != nil {
		return err
	}
	mm.result.Mail++
	return mm.checkSize()
}

// findLacked reports whether the merged store needs an item, which it addresses to its target's current key.
func (mm mailMerger) findLacked(it *store.Item) (sender mailHost, lacked bool, err error) {
	if it.Kind == store.KindExpired { // the restore or the sender may bring its item back
		return sender, false, nil
	}
	sender, senderErr := mm.hostOf(it.Sender)
	target, targetErr := mm.hostOf(it.Target)
	if err := errors.Join(senderErr, targetErr); err != nil {
		return sender, false, err
	}
	if sender.enrolment.Purged() || target.enrolment.Purged() { // no later step repeats the backup's own purges
		return sender, false, nil
	}
	if it.Target != target.currentKey { // the queue has moved, and each key has its own seqs
		it.Target, it.Seq = target.currentKey, 0
	}
	known, err := mm.isInBackup(*it, sender.currentKey)
	return sender, !known, err
}

// isInBackup reports whether the backup has a dedup row for an item. It returns false if that row
// is for an acked copy, and the item is a later redelivery.
func (mm mailMerger) isInBackup(it store.Item, currentSender wire.PublicKey) (bool, error) {
	if d, err := mm.tx.DedupRow(it.Sender, it.ID, it.Target); err == nil && !it.AcceptedAt.After(d.AcceptedAt) {
		return true, nil // the usual case, in one query
	}
	for _, sender := range []wire.PublicKey{it.Sender, currentSender} {
		d, acked, err := mm.tx.FindAcked(store.DedupKey{Sender: sender, ItemID: it.ID, Target: it.Target}, mm.tx.RecentKeys)
		if err != nil {
			return false, err
		}
		if d.Seq != 0 {
			redelivered := acked && it.AcceptedAt.After(d.AcceptedAt)
			return !redelivered, nil
		}
		if sender == currentSender {
			break
		}
	}
	return false, nil
}

// isValidItem reports whether an item matches its hash, and would pass a backup's verification.
func isValidItem(it store.Item) bool {
	knownKind := it.Kind == store.KindEnvelope || it.Kind == store.KindReceipt
	validText := it.ID != "" && utf8.ValidString(it.ID) && utf8.ValidString(it.SenderHost)
	validExpiry := it.ExpiresAt.IsZero() || tables.TimeInRange(it.ExpiresAt.UnixMilli())
	validTimes := validExpiry && tables.TimeInRange(it.AcceptedAt.UnixMilli())
	return knownKind && validText && validTimes && it.Size > 0 && it.Intact()
}

// insertQueued appends an item to its queue, and returns it as it is stored. It ignores the quotas,
// because the relay has already accepted the item.
func (mm mailMerger) insertQueued(it store.Item, sender mailHost) (_ store.Item, err error) {
	if err := mm.prepareInsert(it); err != nil {
		return it, err
	}
	if it.Seq, err = mm.chooseSeq(it); err != nil {
		return it, err
	}
	if err := mm.tx.InsertAt(it.Seq, it); err != nil {
		return it, err
	}
	// A store that started empty or from a snapshot may have admitted a revoked host.
	missedRevocation := !sender.enrolment.Live() && !mm.replacedRevoked[it.Sender]
	// A host may rotate its key in the same millisecond as its last push.
	justBeforeRotation := sender.currentKey != it.Sender && it.AcceptedAt.Equal(sender.enrolment.RevokedAt)
	if it.Held = missedRevocation && !justBeforeRotation && !it.AcceptedAt.Before(sender.enrolment.RevokedAt); !it.Held {
		return it, nil
	}
	hold := revocation.Hold{At: mm.opts.At, Actor: store.ActorRestore, Reason: revokedSenderReason}
	return it, mm.record.ApplyHold(store.ItemMark{Target: it.Target, Seq: it.Seq}, false, hold)
}

// chooseSeq returns the item's own seq if that puts it last in its queue, so that an undo or a
// repeated restore changes nothing. Otherwise it allocates a new one.
func (mm mailMerger) chooseSeq(it store.Item) (int64, error) {
	if it.Seq < 1 {
		return mm.tx.TakeSeq(it.Target)
	}
	head, headErr := mm.tx.Head(it.Target)
	passed, passedErr := mm.tx.Conn.Exists(`SELECT 1 FROM charged WHERE target_pubkey = ?1 AND seq >= ?2
		UNION ALL SELECT 1 FROM acked WHERE target_pubkey = ?1 AND acked_through >= ?2 LIMIT 1`, it.Target, it.Seq)
	if err := errors.Join(headErr, passedErr); err != nil {
		return 0, err
	}
	if passed || it.Seq > head {
		return mm.tx.TakeSeq(it.Target)
	}
	return it.Seq, nil
}

// prepareInsert readies the backup for a queued or held item of the replaced store.
func (m *merger) prepareInsert(it store.Item) error {
	// The item may be a redelivery of one that the backup knows as acked.
	if err := m.tx.ForgetAcked(store.DedupKey{Sender: it.Sender, ItemID: it.ID, Target: it.Target}); err != nil {
		return err
	}
	// Even an update of no row would clear the cache of each host's former keys.
	if idle, err := m.tx.Conn.Exists("SELECT 1 FROM former_keys WHERE host_pubkey = ? AND sent <> 1", it.Sender); !idle || err != nil {
		return err
	}
	return m.tx.Conn.Run("UPDATE former_keys SET sent = 1 WHERE host_pubkey = ?", it.Sender)
}

// checkSize returns store.ErrFull if the mail has outgrown Options.MaxMailBytes.
func (mm mailMerger) checkSize() error {
	if mm.maxPages == 0 {
		return nil
	}
	pages, err := mm.tx.Conn.Int("PRAGMA page_count")
	if err == nil && pages > mm.maxPages {
		return fmt.Errorf("%w: it needs more than %d bytes", store.ErrFull, mm.opts.MaxMailBytes)
	}
	return err
}
