package tables

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ItemColumns are the columns that ItemOf reads.
const ItemColumns = "target_pubkey, seq, kind, item_id, sender_pubkey, sender_host, wire_hash, bytes, accepted_at, expires_at"

// ItemOf converts a row of ItemColumns.
func ItemOf(row Row) store.Item {
	return store.Item{
		Target: row.Key(0), Seq: row.Int(1), Kind: row.Text(2), ID: row.Text(3), Sender: row.Key(4), SenderHost: row.Text(5),
		Hash: row.Hash(6), Size: row.Int(7), AcceptedAt: row.Time(8), ExpiresAt: row.Time(9),
	}
}

// ItemWithWireOf converts a row of ItemColumns followed by the column wire.
func ItemWithWireOf(row Row) store.Item {
	it := ItemOf(row)
	it.Wire = row.Bytes(10)
	return it
}

// queuedOrHeldItemOf converts a row of Conn.queuedAndHeld.
func queuedOrHeldItemOf(row Row) store.Item {
	it := ItemOf(row)
	it.Held = row.Int(10) == 1
	return it
}

// ItemTable returns the table of held or of queued items.
func ItemTable(held bool) string {
	if held {
		return "quarantine"
	}
	return "items"
}

const byItemKey = " WHERE target_pubkey = ? AND seq = ?"

func (r Reader) Item(target wire.PublicKey, seq int64) (store.Item, error) {
	return r.Conn.findOne(ItemOf, "SELECT "+ItemColumns+" FROM items WHERE target_pubkey = ? AND seq = ?", target, seq)
}

func (r Reader) Items(after store.ItemMark, each func(store.Item) bool) error {
	return r.scanRanges(func(row Row) bool { return each(ItemOf(row)) },
		indexRange{"SELECT " + ItemColumns + " FROM items WHERE target_pubkey = ? AND seq > ? ORDER BY seq", []any{after.Target, after.Seq}},
		indexRange{"SELECT " + ItemColumns + " FROM items WHERE target_pubkey > ? ORDER BY target_pubkey, seq", []any{after.Target}})
}

func (r Reader) QueueItems(target wire.PublicKey, after int64, limit int) ([]store.Item, error) {
	return r.Conn.Collect(queuedOrHeldItemOf, r.Conn.queuedAndHeld(" WHERE target_pubkey = ?1 AND seq > ?2", "seq"), target, after, limit)
}

const whereExpired = " WHERE expires_at <= ?1 AND accepted_at >= ?2"

func (r Reader) Expired(from, now time.Time, limit int) ([]store.Item, error) {
	list, err := r.Conn.Collect(queuedOrHeldItemOf, r.Conn.queuedAndHeld(whereExpired, "expires_at"), now, from, limit)
	if p := r.Conn.prefetched; p != nil {
		for _, it := range list {
			p.items[keyOfItem(it)] = it
		}
	}
	return list, err
}

func (r Reader) CountExpired(from, now time.Time) (int64, error) {
	return r.Conn.Int(
		"SELECT (SELECT count(*) FROM items"+whereExpired+") + (SELECT count(*) FROM quarantine"+whereExpired+")", now, from)
}

func (t *Tx) Insert(it store.Item) (int64, error) {
	if it.Kind != store.KindExpired && !t.reserveSpace(int64(len(it.Wire))) {
		return 0, store.ErrFull
	}
	seq, err := t.TakeSeq(it.Target)
	if err != nil {
		return 0, err
	}
	return seq, t.InsertAt(seq, it)
}

// InsertAt is like Insert for a seq that is already allocated, and is above every item and ack of
// the queue. It does not check the free space.
func (t *Tx) InsertAt(seq int64, it store.Item) error {
	it.Seq, it.Size, it.Held = seq, int64(len(it.Wire)), false
	if err := t.Conn.insertItem(it); err != nil {
		return err
	}
	t.Inserted += it.Size
	return t.Charge(it)
}

func (t *Tx) Drop(it store.Item) error {
	it, err := t.deleteItem(it)
	if err == nil {
		_, err = t.updateDedup(it, it.Seq, store.CopyUnknown, time.Time{})
	}
	return err
}

// deleteItem deletes a queued or held item and returns it as it was stored, without Wire.
func (t *Tx) deleteItem(it store.Item) (stored store.Item, err error) {
	statement := "DELETE FROM " + ItemTable(it.Held) + byItemKey
	if cached, ok := t.Conn.prefetched.takeItem(keyOfItem(it)); ok {
		stored, err = cached, t.Conn.sendMaintained(statement, it.Target, it.Seq)
	} else {
		err = t.Conn.Query(func(r Row) error { stored = ItemOf(r); return nil }, statement+" RETURNING "+ItemColumns, it.Target, it.Seq)
	}
	if err := requireFound(stored.Seq != 0, err); err != nil {
		return stored, err
	}
	charged := stored
	charged.Held = it.Held
	return stored, t.Uncharge(charged)
}

// pageChunk is about how many bytes of mail one round trip returns.
const pageChunk = 1 << 20

const (
	pageRows   = " FROM items WHERE target_pubkey = ? AND seq > ? ORDER BY seq LIMIT ?"
	localPage  = "SELECT " + ItemColumns + ", wire" + pageRows
	remotePage = "SELECT " + ItemColumns + ", wire FROM (SELECT *, sum(bytes) OVER (ORDER BY seq ROWS UNBOUNDED PRECEDING) - bytes AS earlier" +
		pageRows + ") p WHERE earlier < CAST(? AS bigint) ORDER BY seq"
)

// Page reads in chunks from a remote database, because each may stop long before the limit.
func (r Reader) Page(target wire.PublicKey, after int64, limit int, each func(store.Item) bool) (err error) {
	var size int64
	yield := func(row Row) error {
		it := ItemWithWireOf(row)
		after, limit, size = it.Seq, limit-1, size+it.Size
		if !each(it) {
			return ErrStop
		}
		return nil
	}
	if r.Conn.remote == nil {
		err = r.Conn.Query(yield, localPage, target, after, limit)
	} else {
		for more := true; more; more = err == nil && size >= pageChunk && limit > 0 {
			size = 0
			err = r.Conn.Query(yield, remotePage, target, after, limit, pageChunk)
		}
	}
	if err == ErrStop {
		return nil
	}
	return err
}
