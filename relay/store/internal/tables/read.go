package tables

import (
	"math"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Reader answers store.Reader over one connection.
type Reader struct{ Conn *Conn }

// found turns "no row" into store.ErrNotFound.
func found(ok bool, err error) error {
	if err == nil && !ok {
		return store.ErrNotFound
	}
	return err
}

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

const EnrolmentColumns = "host_pubkey, host_name, owner_fp, account, org, authorized_by, enrolled_at, revoked_at, client_id, session_ends"

// EnrolmentQuery is a query of enrolmentColumns as the schema of c allows it: a file of
// an older one is read as if nothing stood in the columns that came later.
func (c *Conn) EnrolmentQuery(query string) string {
	if c.Schema == 0 || c.Schema >= 4 {
		return query
	}
	return strings.Replace(query, "client_id, session_ends", "NULL, NULL", 1)
}

func EnrolmentOf(row Row) store.Enrolment {
	return store.Enrolment{
		Key: row.Key(0), Name: row.Text(1), OwnerFP: row.Text(2), Account: row.Text(3), Org: row.Text(4),
		AuthorizedBy: row.Text(5), EnrolledAt: row.Time(6), RevokedAt: row.Time(7), ClientID: row.Text(8), SessionEnds: row.Time(9),
	}
}

func (r Reader) Enrolment(key wire.PublicKey) (e store.Enrolment, err error) {
	ok, err := r.Conn.One(func(row Row) { e = EnrolmentOf(row) },
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments WHERE host_pubkey = ?"), key)
	return e, found(ok, err)
}

func (r Reader) LiveByName(name string, limit int) (list []store.Enrolment, err error) {
	err = r.Conn.Query(func(row Row) error { list = append(list, EnrolmentOf(row)); return nil },
		r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+" FROM enrolments INDEXED BY enrolments_name WHERE lower(host_name) = lower(?) AND revoked_at IS NULL LIMIT ?"),
		name, limit) // else it might go through all that had the name and were revoked
	return list, err
}

func (r Reader) LiveInAccount(account, name string) (e store.Enrolment, err error) {
	ok, err := r.Conn.One(func(row Row) { e = EnrolmentOf(row) }, r.Conn.EnrolmentQuery("SELECT "+EnrolmentColumns+` FROM enrolments
		WHERE account = ? AND lower(host_name) = lower(?) AND revoked_at IS NULL`), account, name)
	return e, found(ok, err)
}

func (r Reader) ByClientID(clientID string, limit int) (list []store.Enrolment, err error) {
	err = r.Conn.Query(func(row Row) error { list = append(list, EnrolmentOf(row)); return nil },
		"SELECT "+EnrolmentColumns+" FROM enrolments INDEXED BY enrolments_client WHERE client_id = ? ORDER BY host_pubkey LIMIT ?", clientID, limit)
	return list, err
}

func (r Reader) SenderList(target wire.PublicKey) (l store.SenderList, err error) {
	ok, err := r.Conn.One(func(row Row) {
		l = store.SenderList{Target: target, Senders: UnpackKeys(row.Bytes(0)), IAT: row.Time(1), Record: row.Bytes(2), Sig: row.Text(3)}
	}, "SELECT senders, iat, record, sig FROM sender_lists WHERE target_pubkey = ?", target)
	return l, found(ok, err)
}

func (r Reader) Accepts(target, sender wire.PublicKey) (listed, named bool, err error) {
	listed, err = r.Conn.One(func(row Row) { named = holds(row.Bytes(0), sender) },
		"SELECT senders FROM sender_lists WHERE target_pubkey = ?", target)
	return listed, named, err
}

func (r Reader) SenderCount(target wire.PublicKey) (n int, listed bool, err error) {
	listed, err = r.Conn.One(func(row Row) { n = int(row.Int(0)) },
		"SELECT length(senders) / 32 FROM sender_lists WHERE target_pubkey = ?", target) // reads no list: the length stands before it
	return n, listed, err
}

func (r Reader) EncKey(host wire.PublicKey) (k store.EncKey, err error) {
	ok, err := r.Conn.One(func(row Row) { k = store.EncKey{EncPub: row.Text(0), Sig: row.Text(1), At: row.Time(2)} },
		"SELECT enc_pub, sig, at FROM enc_ads WHERE host_pubkey = ?", host)
	return k, found(ok, err)
}

func (r Reader) EncAd(host wire.PublicKey) (ad store.EncAd, err error) {
	ok, err := r.Conn.One(func(row Row) { ad = store.EncAd{Record: row.Bytes(0), Sig: row.Text(1), At: row.Time(2)} },
		"SELECT record, sig, at FROM enc_ad_records WHERE host_pubkey = ?", host)
	return ad, found(ok, err)
}

// everyKey lists a host's keys: the one that key was rotated to in the end, and
// those that led there. It follows at most limit rotations each way.
func (r Reader) everyKey(key wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	later, err := r.RotatedTo(key, limit)
	if err != nil {
		return nil, err
	}
	if len(later) > 0 {
		key = later[len(later)-1]
	}
	former, err := r.RotatedFrom(key, limit)
	return append([]wire.PublicKey{key}, former...), err
}

func (r Reader) Head(target wire.PublicKey) (head int64, err error) {
	_, err = r.Conn.One(func(row Row) { head = row.Int(0) - 1 }, "SELECT next_seq FROM seqs WHERE target_pubkey = ?", target)
	return head, err
}

func (r Reader) Acked(target wire.PublicKey) (through int64, err error) {
	_, err = r.Conn.One(func(row Row) { through = row.Int(0) }, "SELECT acked_through FROM acked WHERE target_pubkey = ?", target)
	return through, err
}

func usage(u *store.Usage) func(Row) {
	return func(row Row) { *u = store.Usage{Items: row.Int(0), Bytes: row.Int(1)} }
}

func (r Reader) QueueUsage(target wire.PublicKey) (u store.Usage, err error) {
	_, err = r.Conn.One(usage(&u), "SELECT items, bytes FROM seqs WHERE target_pubkey = ?", target)
	return u, err
}

func (r Reader) ShareUsage(target, sender wire.PublicKey) (u store.Usage, err error) {
	_, err = r.Conn.One(usage(&u), "SELECT items, bytes FROM shares WHERE target_pubkey = ? AND sender_pubkey = ?", target, sender)
	return u, err
}

func (r Reader) AccountUsage(account string) (u store.Usage, err error) {
	_, err = r.Conn.One(usage(&u), "SELECT items, bytes FROM accounts WHERE account = ?", account)
	return u, err
}

const ItemColumns = "target_pubkey, seq, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, expires_at"

func ItemOf(row Row) store.Item {
	return store.Item{
		Target: row.Key(0), Seq: row.Int(1), Kind: row.Text(2), ID: row.Text(3), Sender: row.Key(4), SenderHost: row.Text(5),
		Hash: row.Hash(6), Size: row.Int(7), AcceptedAt: row.Time(8), ExpiresAt: row.Time(9),
	}
}

const expired = " WHERE expires_at <= ?1 AND accepted_at >= ?2"

func (r Reader) Expired(from, now time.Time, limit int) (list []store.Item, err error) {
	err = r.Conn.Query(func(row Row) error {
		it := ItemOf(row)
		it.Held = row.Int(10) == 1
		list = append(list, it)
		return nil
	}, r.Conn.queuedAndHeld(expired, "expires_at"), now, from, limit)
	return list, err
}

func (r Reader) CountExpired(from, now time.Time) (n int64, err error) {
	_, err = r.Conn.One(func(row Row) { n = row.Int(0) },
		"SELECT (SELECT count(*) FROM items"+expired+") + (SELECT count(*) FROM quarantine"+expired+")", now, from)
	return n, err
}

func (r Reader) Held(each func(store.HeldItem) bool) error {
	err := r.Conn.scan(func(row Row) error {
		h := store.HeldItem{Item: ItemOf(row), HeldAt: row.Time(10), Actor: row.Text(11), Reason: row.Text(12)}
		h.Item.Held, h.Wire = true, row.Bytes(13)
		if !each(h) {
			return ErrStop
		}
		return nil
	}, "SELECT "+ItemColumns+", held_at, actor, reason, wire FROM quarantine ORDER BY target_pubkey, seq")
	if err == ErrStop {
		return nil
	}
	return err
}

// prunable holds of a dedup row d that is older than its horizon.
const prunable = "d.accepted_at < ? AND " + ItemGone

// ItemGone is true of a dedup row d whose item is neither queued nor held. A row that a
// rotation moved keeps the seq of another queue after its item has gone, so the seq alone
// does not identify the item. Nor does the sender, who may have rotated.
const ItemGone = "NOT EXISTS (SELECT 1 FROM items i" + sameItem + ") AND NOT EXISTS (SELECT 1 FROM quarantine i" + sameItem + ")"

// sameItem selects the item i of a dedup row d. The OFFSET keeps PostgreSQL from turning
// the lookup into a join, which may read the whole queue.
const sameItem = " WHERE i.target_pubkey = d.target_pubkey AND i.seq = d.seq AND i.item_id = d.item_id LIMIT 1 OFFSET 0"

func (r Reader) Prunable(before time.Time, limit int) (list []store.DedupKey, err error) {
	err = r.Conn.Query(func(row Row) error {
		list = append(list, store.DedupKey{Sender: row.Key(0), ItemID: row.Text(1), Target: row.Key(2)})
		return nil
	}, "SELECT sender_pubkey, item_id, target_pubkey FROM dedup d WHERE "+prunable+" ORDER BY accepted_at LIMIT ?", before, limit)
	return list, err
}

// RotatedTo goes one way: a key is rotated once.
func (r Reader) RotatedTo(key wire.PublicKey, limit int) (keys []wire.PublicKey, err error) {
	seen := map[wire.PublicKey]bool{key: true}
	for len(keys) < limit {
		ok, err := r.Conn.One(func(row Row) { key = row.Key(0) }, "SELECT new_pubkey FROM rotations WHERE old_pubkey = ?", key)
		if err != nil {
			return nil, err
		}
		if !ok || seen[key] {
			break
		}
		seen[key] = true
		keys = append(keys, key)
	}
	return keys, nil
}

func (r Reader) RotatedFrom(key wire.PublicKey, limit int) (keys []wire.PublicKey, err error) {
	seen := map[wire.PublicKey]bool{key: true}
	for next := []wire.PublicKey{key}; len(next) > 0 && len(keys) < limit; next = next[1:] {
		err := r.Conn.Query(func(row Row) error {
			if k := row.Key(0); !seen[k] {
				seen[k] = true
				keys, next = append(keys, k), append(next, k)
			}
			return nil
		}, "SELECT old_pubkey FROM rotations WHERE new_pubkey = ? ORDER BY at DESC, old_pubkey DESC LIMIT ?", next[0], limit-len(keys))
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

func (r Reader) Log(op string, before int64, limit int) (list []store.Op, err error) {
	query, args := "SELECT id, at, op, receipt FROM ops WHERE id < ? ORDER BY id DESC LIMIT ?", []any{from(before), limit}
	if op != "" {
		query, args = "SELECT id, at, op, receipt FROM ops WHERE op = ? AND id < ? ORDER BY id DESC LIMIT ?", []any{op, from(before), limit}
	}
	err = r.Conn.Query(func(row Row) error {
		list = append(list, store.Op{ID: row.Int(0), At: row.Time(1), Op: row.Text(2), Receipt: []byte(row.Text(3))})
		return nil
	}, query, args...)
	return list, err
}

// from is the id that a list ends before; 0 means that it starts with the newest.
func from(before int64) int64 {
	if before == 0 {
		return math.MaxInt64
	}
	return before
}
