package tables

import (
	"errors"
	"fmt"
	"math/bits"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Limits of an insertBuffer.
const (
	BufferedRows  = 128
	BufferedBytes = 256 << 10
)

// insertBuffer holds the items that a group has inserted but the database does not have yet.
// Statements of many rows cost less per item. The connection flushes it before
// any statement that could see the rows, and the writer does before the commit.
type insertBuffer struct {
	items []store.Item
	wires []byte // copies: the caller may reuse its slice
}

var itemTables = []string{"items", "dedup", "charged"}

// needsItems reports whether a statement may depend on buffered rows. DedupRow and
// isNewID search the buffer themselves.
func needsItems(query string) bool {
	return query != selectDedup && query != dedupExists && query != idExists && mentionsAny(query, itemTables)
}

func (b *insertBuffer) findDedup(k store.DedupKey) (store.Dedup, bool) {
	for i := range b.items {
		if it := &b.items[i]; it.ID == k.ItemID && it.Sender == k.Sender && it.Target == k.Target {
			return dedupRowOf(it), true
		}
	}
	return store.Dedup{}, false
}

func (b *insertBuffer) hasID(itemID string) bool {
	for i := range b.items {
		if b.items[i].ID == itemID {
			return true
		}
	}
	return false
}

// dedupRowOf returns the dedup row of a new item, as it will be read back.
func dedupRowOf(it *store.Item) store.Dedup {
	return store.Dedup{Hash: it.Hash, Seq: it.Seq, AcceptedAt: Row{bindValue(it.AcceptedAt)}.Time(0)}
}

// insertItem adds an item and its dedup row, through the buffer if c has one.
func (c *Conn) insertItem(it store.Item) error {
	if c.prefetched != nil {
		c.prefetched.addDedup(dedupEntry{store.DedupKey{Sender: it.Sender, ItemID: it.ID, Target: it.Target}, dedupRowOf(&it)})
	}
	b := c.inserts
	if b == nil || len(it.Wire) > BufferedBytes/8 || c.Failed != nil {
		return c.insertRows([]store.Item{it})
	}
	c.Writes++
	b.wires = append(b.wires, it.Wire...)
	it.Wire = b.wires[len(b.wires)-len(it.Wire):]
	b.items = append(b.items, it)
	if len(b.items) == BufferedRows || len(b.wires) >= BufferedBytes {
		return c.FlushInserts()
	}
	return nil
}

// ErrBufferedInsert means that an item of any call in the transaction may have failed.
var ErrBufferedInsert = errors.New("a buffered item could not be inserted")

// FlushInserts writes the buffer to the database.
func (c *Conn) FlushInserts() (err error) {
	items := c.DiscardInserts()
	for len(items) > 0 && err == nil {
		n := min(len(items), remoteRows)
		if c.remote == nil { // a power of two, so that SQLite prepares few statements
			n = 1 << (bits.Len(uint(len(items))) - 1)
		}
		err, items = c.insertRows(items[:n]), items[n:]
	}
	if err != nil {
		err = Tag(err, ErrBufferedInsert)
		c.Failed = err
	}
	return err
}

// DiscardInserts empties the buffer. Its items are valid until the next insertItem.
func (c *Conn) DiscardInserts() (items []store.Item) {
	if b := c.inserts; b != nil {
		items, b.items, b.wires = b.items, b.items[:0], b.wires[:0]
	}
	return items
}

const insertItem = "INSERT INTO items (" + ItemColumns + ", wire) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"

var (
	insertItems       = sync.OnceValue(func() map[int]string { return forPowersOfTwo(insertItem) })
	insertRemoteItems = forManyRows("WITH new AS (" + insertItem + " RETURNING " + dedupColumns + ") INSERT INTO dedup (" + dedupColumns + ") SELECT * FROM new")
)

// forPowersOfTwo returns a statement for 1, 2, 4 and so on up to BufferedRows rows.
func forPowersOfTwo(statement string) map[int]string {
	byRows := map[int]string{}
	for n := 1; n <= BufferedRows; n *= 2 {
		byRows[n] = repeatRow(statement, n)
	}
	return byRows
}

const (
	dedupColumns = "sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at"
	insertDedup  = "INSERT INTO dedup (" + dedupColumns + ", prefix_length) VALUES (?, ?, ?, ?, ?, ?, ?)"
	// New rows of items take the next rowids. ?2 has one byte for each: its prefix_length.
	insertDedups = "INSERT INTO dedup (" + dedupColumns + ", prefix_length) SELECT " + dedupColumns +
		", ifnull(unicode(substr(?2, rowid - last_insert_rowid() - 1, 1)), 0) FROM items WHERE rowid > last_insert_rowid() - ?1"
)

func (c *Conn) insertRows(items []store.Item) error {
	args := make([]any, 0, 11*len(items))
	for i := range items {
		it := &items[i]
		args = append(args, it.Target[:], it.Seq, it.Kind, it.ID, it.Sender[:], it.SenderHost, it.Hash[:], it.Size, it.AcceptedAt, it.ExpiresAt, it.Wire)
	}
	if c.remote != nil {
		if err := c.sendMaintained(insertRemoteItems()[len(items)-1], args...); err != nil {
			return err
		}
		return c.sendIfLarge(items)
	}
	if err := c.Run(insertItems()[len(items)], args...); err != nil {
		return err
	}
	return c.insertDedupRows(items)
}

// insertDedupRows adds the dedup rows of the items that the last statement inserted on SQLite.
func (c *Conn) insertDedupRows(items []store.Item) error {
	lengths, err := c.listPrefixes(items)
	if err != nil {
		return err
	}
	if len(items) == 1 {
		it := &items[0]
		return c.Run(insertDedup, it.Sender[:], it.ID, it.Target[:], it.Hash[:], it.Seq, it.AcceptedAt, int(lengths[0]))
	}
	n, err := c.Exec(insertDedups, len(items), lengths)
	if err == nil && n != int64(len(items)) { // the rowids have run out
		return c.recordFailure(fmt.Errorf("%w: %s got %s", store.ErrDamaged, display.Plural(len(items), "new item"), display.Plural(n, "dedup row")))
	}
	return err
}

// maxUnsent bounds the items that wait for a round trip. Each is a copy, and a v1 push makes
// one for every recipient.
const maxUnsent = 4 << 20

// sendIfLarge counts items that were queued for the server, and sends the queue at maxUnsent.
func (c *Conn) sendIfLarge(items []store.Item) error {
	p := c.prefetched
	for i := range items {
		p.unsent += len(items[i].Wire)
	}
	if p.unsent < maxUnsent {
		return nil
	}
	p.unsent = 0
	_, err := c.remote.Query()
	return c.recordFailure(err)
}
