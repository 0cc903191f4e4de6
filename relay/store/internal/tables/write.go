package tables

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (t *Tx) Head(target wire.PublicKey) (int64, error) {
	q, err := t.Counters.Queue(target)
	if err != nil {
		return 0, err
	}
	return max(q.Now.NextSeq-1, 0), nil
}

func (t *Tx) QueueUsage(target wire.PublicKey) (store.Usage, error) {
	q, err := t.Counters.Queue(target)
	if err != nil {
		return store.Usage{}, err
	}
	return q.Now.Usage, nil
}

func (t *Tx) ShareUsage(target, sender wire.PublicKey) (store.Usage, error) {
	s, err := t.Counters.share(target, sender)
	if err != nil {
		return store.Usage{}, err
	}
	return s.Now, nil
}

func (t *Tx) AccountUsage(account string) (store.Usage, error) {
	a, err := t.Counters.account(account)
	if err != nil {
		return store.Usage{}, err
	}
	return a.Now, nil
}

func (t *Tx) Totals() (totals store.Totals, err error) {
	for name, n := range map[string]*int64{
		TotalEnrolments: &totals.Enrolments, TotalItems: &totals.Items, TotalBytes: &totals.Bytes, totalHeld: &totals.Held,
	} {
		c, err := t.Counters.Total(name)
		if err != nil {
			return totals, err
		}
		*n = c.Now
	}
	return totals, nil
}

func (t *Tx) PutEnrolment(e store.Enrolment) error {
	was, err := t.Enrolment(e.Key)
	isNew := errors.Is(err, store.ErrNotFound)
	if err != nil && !isNew {
		return err
	}
	e.RevokedAt = was.RevokedAt
	if e.Account != "" && e.Live() {
		other, err := t.LiveInAccount(e.Account, e.Name)
		if err == nil && other.Key != e.Key {
			return store.ErrNameTaken
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}
	if isNew {
		if err := t.Counters.addTotal(TotalEnrolments, 1); err != nil {
			return err
		}
	}
	if was.Account != e.Account { // a queue may be older than its host's enrolment
		q, err := t.Counters.Queue(e.Key)
		if err != nil {
			return err
		}
		if err := t.moveAccount(was.Account, e.Account, q.Now.Usage); err != nil {
			return err
		}
	}
	return t.WriteEnrolment(e, ` ON CONFLICT (host_pubkey) DO UPDATE SET host_name = excluded.host_name, owner_fp = excluded.owner_fp,
		account = excluded.account, org = excluded.org, authorized_by = excluded.authorized_by, enrolled_at = excluded.enrolled_at,
		client_id = excluded.client_id, session_ends = excluded.session_ends`)
}

// WriteEnrolment writes the row of an enrolment, with the fingerprint of its key.
func (t *Tx) WriteEnrolment(e store.Enrolment, onConflict string) error {
	_, err := t.Conn.Exec("INSERT INTO enrolments ("+EnrolmentColumns+", host_fp) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"+onConflict,
		e.Key, e.Name, e.OwnerFP, Optional(e.Account), Optional(e.Org), e.AuthorizedBy, e.EnrolledAt, e.RevokedAt,
		Optional(e.ClientID), e.SessionEnds, e.Key.Fingerprint())
	return err
}

func (t *Tx) moveAccount(from, to string, u store.Usage) error {
	if err := t.Counters.chargeAccount(from, minus(u)); err != nil {
		return err
	}
	return t.Counters.chargeAccount(to, u)
}

func (t *Tx) Revoke(key wire.PublicKey, at time.Time) (bool, error) {
	n, err := t.Conn.Exec("UPDATE enrolments SET revoked_at = ? WHERE host_pubkey = ? AND revoked_at IS NULL", at, key)
	if err != nil || n == 0 {
		return false, err
	}
	return true, t.Counters.addTotal(TotalEnrolments, -1)
}

func (t *Tx) PutSenderList(l store.SenderList) error {
	if err := t.dropSenderList(l.Target); err != nil {
		return err
	}
	if _, err := t.Conn.Exec("INSERT INTO sender_lists (target_pubkey, senders, iat, record, sig) VALUES (?, ?, ?, ?, ?)",
		l.Target, pack(l.Senders), l.IAT, l.Record, l.Sig); err != nil {
		return err
	}
	for _, s := range UnpackKeys(pack(l.Senders)) {
		if err := t.Conn.Send("INSERT INTO listed_senders VALUES (?, ?)", s, l.Target); err != nil {
			return err
		}
	}
	return nil
}

func (t *Tx) dropSenderList(target wire.PublicKey) error {
	l, err := t.SenderList(target)
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, s := range l.Senders {
		if err := t.Conn.Send("DELETE FROM listed_senders WHERE sender_pubkey = ? AND target_pubkey = ?", s, target); err != nil {
			return err
		}
	}
	_, err = t.Conn.Exec("DELETE FROM sender_lists WHERE target_pubkey = ?", target)
	return err
}

func (t *Tx) PutEncKey(host wire.PublicKey, name string, k store.EncKey) error {
	_, err := t.Conn.Exec(upsert("enc_ads", "host_pubkey", "host_pubkey, host_name, enc_pub, sig, at"),
		host, name, k.EncPub, k.Sig, k.At)
	return err
}

func (t *Tx) PutEncAd(host wire.PublicKey, ad store.EncAd) error {
	_, err := t.Conn.Exec(upsert("enc_ad_records", "host_pubkey", "host_pubkey, record, sig, at"),
		host, ad.Record, ad.Sig, ad.At)
	return err
}

// AccountOf is what a target's queue is charged to; a host that is not
// enrolled here (any more) is charged to nobody.
func (t *Tx) AccountOf(target wire.PublicKey) (string, error) {
	e, err := t.Enrolment(target)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return "", err
	}
	return e.Account, nil
}

// TakeSeq allocates the next number of a queue. It never falls behind the
// clock, so that a store restored from an older copy goes on above what it
// handed out before (seed 000 section 2).
func (t *Tx) TakeSeq(target wire.PublicKey) (int64, error) {
	q, err := t.Counters.Queue(target)
	if err != nil {
		return 0, err
	}
	seq := max(q.Now.NextSeq, t.seqNow(), 1)
	now := q.Now
	now.NextSeq = seq + 1
	SetCounter(t.Counters, q, now)
	return seq, nil
}

func (t *Tx) Room() bool {
	return t.take(0)
}

// take claims room for n bytes of mail.
func (t *Tx) take(n int64) bool {
	// Twice: what is written to the log is there until it is folded.
	if need := 2*n + spare; need > t.Left {
		return false
	}
	t.Left -= 2 * n
	return true
}

func (t *Tx) Insert(it store.Item) (int64, error) {
	if it.Kind != store.KindExpired && !t.take(int64(len(it.Wire))) {
		return 0, store.ErrFull
	}
	seq, err := t.TakeSeq(it.Target)
	if err != nil {
		return 0, err
	}
	it.Seq, it.Size, it.Held = seq, int64(len(it.Wire)), false
	if err := t.Conn.insertItem(it); err != nil {
		return 0, err
	}
	t.Inserted += it.Size
	account, err := t.AccountOf(it.Target)
	if err != nil {
		return 0, err
	}
	return seq, t.Counters.Enter(it, account)
}

func (t *Tx) Drop(it store.Item) error {
	it, err := t.remove(it)
	if err == nil {
		_, err = t.updateDedup(it, it.Seq, store.CopyUnknown, time.Time{})
	}
	return err
}

// remove deletes a queued or held item and returns it as it was stored, without Wire.
func (t *Tx) remove(it store.Item) (stored store.Item, err error) {
	err = t.Conn.Query(func(r Row) error { stored = ItemOf(r); return nil },
		"DELETE FROM "+ItemTable(it.Held)+byItemKey+" RETURNING "+ItemColumns, it.Target, it.Seq)
	if err := found(stored.Seq != 0, err); err != nil {
		return stored, err
	}
	account, err := t.AccountOf(it.Target)
	if err != nil {
		return stored, err
	}
	return stored, t.Counters.Leave(it.Target, stored.Sender, account, store.Usage{Items: 1, Bytes: stored.Size}, it.Held)
}

func (t *Tx) Forget(rows []store.DedupKey, before time.Time) (pruned int64, err error) {
	args := make([][]any, len(rows))
	for i, k := range rows {
		args[i] = []any{k.Sender, k.ItemID, k.Target, before}
	}
	return t.Conn.countChanged("DELETE FROM dedup AS d"+ByDedupKey+" AND "+prunable, args)
}

func (t *Tx) AppendLog(at time.Time, op string, receipt []byte) error {
	if _, err := t.Conn.Exec("INSERT INTO ops (at, op, receipt) VALUES (?, ?, ?)", at, op, string(receipt)); err != nil {
		return fmt.Errorf("log %s: %w", op, err)
	}
	_, err := t.Conn.Exec(`DELETE FROM ops WHERE op = ?1 AND id <=
		(SELECT id FROM ops WHERE op = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)`, op, store.LogKeep)
	return err
}

// pack lays keys end to end, sorted and without repeats, so that holds can
// search them where they lie.
func pack(keys []wire.PublicKey) []byte {
	sorted := slices.Clone(keys)
	slices.SortFunc(sorted, func(a, b wire.PublicKey) int { return bytes.Compare(a[:], b[:]) })
	out := make([]byte, 0, 32*len(keys))
	for _, k := range slices.Compact(sorted) {
		out = append(out, k[:]...)
	}
	return out
}

func UnpackKeys(b []byte) []wire.PublicKey {
	keys := make([]wire.PublicKey, len(b)/32)
	for i := range keys {
		copy(keys[i][:], b[32*i:])
	}
	return keys
}

func holds(packed []byte, key wire.PublicKey) bool {
	lo, hi := 0, len(packed)/32
	for lo < hi {
		mid := (lo + hi) / 2
		switch bytes.Compare(packed[32*mid:32*mid+32], key[:]) {
		case 0:
			return true
		case -1:
			lo = mid + 1
		default:
			hi = mid
		}
	}
	return false
}

// spare is the free space, one page, that Room requires.
const spare = 8192
