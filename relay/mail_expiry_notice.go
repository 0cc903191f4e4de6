package relay

import (
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Values of Outcome.Notice, which says whether the item's sender is notified.
const (
	NoticeQueued      = "queued"       // a notice was queued for the sender
	NoticeNone        = "none"         // the item is a receipt or a notice, which gets no notice
	NoticeBefore      = "told before"  // the sender was already notified
	NoticeNotEnrolled = "not enrolled" // the sender is no longer enrolled

	noticeOverQuota = "over cap" // the notice would exceed the sender's quota
)

// noticeSigner is wire.MakeExpiryNotice or wire.MakeDiscardNotice.
type noticeSigner func(relay wire.PrivateKey, itemID string, target wire.PublicKey, acceptedAt, end time.Time) (id string, body []byte)

// makeNotice builds the signed notice for the sender of an envelope that is about to
// be dropped. noticeResult is NoticeQueued if the caller should queue it, and otherwise the
// reason not to. end is the expiry time that the notice states.
func (tx *txn) makeNotice(it store.Item, now, end time.Time, sign noticeSigner) (n store.Item, noticeResult string, err error) {
	if it.Kind != store.KindEnvelope {
		return n, NoticeNone, nil
	}
	key, err := tx.CurrentKey(it.Sender)
	if err != nil {
		return n, "", err
	}
	sender, err := liveEnrolment(tx, key, store.ErrNotFound)
	if errors.Is(err, store.ErrNotFound) {
		return n, NoticeNotEnrolled, nil
	}
	if err != nil {
		return n, "", err
	}
	id, body := sign(tx.r.key, it.ID, it.Target, it.AcceptedAt, end)
	if _, err := tx.Dedup(tx.r.pub, id, key); err == nil {
		return n, NoticeBefore, nil
	} else if !errors.Is(err, store.ErrNotFound) {
		return n, "", err
	}
	full, err := tx.exceedsQuota(sender, int64(len(body)), it)
	if err != nil {
		return n, "", err
	}
	noticeResult = NoticeQueued
	if full {
		noticeResult = noticeOverQuota
	}
	return store.Item{
		Target: key, Kind: store.KindExpired, ID: id, Sender: tx.r.pub,
		Hash: wire.Hash(body), Size: int64(len(body)), AcceptedAt: now, ExpiresAt: now.Add(tx.r.retentionPeriod()), Wire: body,
	}, noticeResult, nil
}

// dropItem removes an item as expired or discarded, and queues its notice if there is one.
func (tx *txn) dropItem(it store.Item, state string, now time.Time, notice store.Item, noticeResult string) error {
	if err := tx.DropAs(it, state, now); err != nil {
		return err
	}
	if err := tx.countChange(it, -1); err != nil || noticeResult != NoticeQueued {
		return err
	}
	return tx.queueNotice(notice)
}

func (tx *txn) queueNotice(notice store.Item) (err error) {
	if notice.Seq, err = tx.Insert(notice); err != nil {
		return err
	}
	if err := tx.countChange(notice, 1); err != nil {
		return err
	}
	return tx.emitEffect(Effect{Kind: Accepted, At: notice.AcceptedAt, Host: notice.Target, Item: notice, Seq: notice.Seq})
}
