package tsimport

import (
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// copyItems copies the queues, one after the other, and counts what each holds.
func (i *importer) copyItems() error {
	q := queueTally{importer: i}
	err := i.copyTable("items", &i.result.Items, func(r *tsRow) error {
		it := i.parseItem(r)
		if r.err != nil {
			return r.err
		}
		if err := q.addItem(it); err != nil {
			return err
		}
		i.result.ItemBytes += it.Size
		_, err := i.tx.Conn.Exec("INSERT INTO items ("+tables.ItemColumns+", wire) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
			it.Target, it.Seq, it.Kind, it.ID, it.Sender, it.SenderHost, it.Hash, it.Size, it.AcceptedAt, it.ExpiresAt, it.Wire)
		if r.index == 1 {
			i.step("first item")
		}
		return err
	})
	if err == nil {
		err = q.writeCounters()
	}
	if err != nil {
		return err
	}
	for account, u := range i.accountUsage {
		if err := i.tx.Conn.Run("INSERT INTO accounts VALUES (?, ?, ?)", account, u.Items, u.Bytes); err != nil {
			return err
		}
	}
	return errors.Join(i.setTotal(tables.TotalItems, i.result.Items), i.setTotal(tables.TotalBytes, i.result.ItemBytes))
}

func (i *importer) parseItem(r *tsRow) store.Item {
	it := store.Item{Target: r.keyColumn("target_pubkey"), Seq: r.intColumn("seq", 1), Kind: r.textColumn("kind"), ID: r.textColumn("item_id"),
		Sender: r.keyColumn("sender_pubkey"), SenderHost: r.optionalText("sender_host"), Hash: r.hashColumn("wire_hash"), Size: r.intColumn("bytes", 1),
		AcceptedAt: r.timeColumn("accepted_at"), ExpiresAt: r.optionalTime("expires_at"), Wire: r.blobColumn("wire")}
	if r.err != nil {
		return it
	}
	if it.SenderHost == "" && it.Kind != store.KindExpired { // a store of schema 1 does not tell
		it.SenderHost = i.names[it.Sender]
	}
	switch {
	case it.Kind != store.KindEnvelope && it.Kind != store.KindReceipt && it.Kind != store.KindExpired:
		_ = r.reject("kind", fmt.Sprintf("unknown kind %.40q: expected envelope, receipt or expired", it.Kind))
	case !validItemID(it.ID):
		_ = r.reject("item_id", "not a valid item ID")
	case it.SenderHost != "" && !wire.ValidHostName(it.SenderHost):
		_ = r.reject("sender_host", "not a valid host name")
	case int64(len(it.Wire)) != it.Size:
		_ = r.reject("bytes", fmt.Sprintf("%d does not match the size of column wire, %d", it.Size, len(it.Wire)))
	case wire.Hash(it.Wire) != it.Hash:
		_ = r.reject("wire_hash", "does not match the hash of column wire")
	case i.seqs[it.Target] == 0:
		_ = r.reject("target_pubkey", "no matching row in table seqs")
	case it.Seq >= i.seqs[it.Target]:
		_ = r.reject("seq", fmt.Sprintf("must be below the queue's next_seq, %d", i.seqs[it.Target]))
	case it.Seq <= i.acked[it.Target]:
		_ = r.reject("seq", fmt.Sprintf("already acknowledged: the queue is acked through %d", i.acked[it.Target]))
	}
	return it
}

// queueTally sums up one queue while its items go by.
type queueTally struct {
	importer *importer
	target   wire.PublicKey
	total    store.Usage
	oldest   time.Time // when the first one was accepted
	shares   map[wire.PublicKey]store.Usage
}

func (q *queueTally) addItem(it store.Item) error {
	if it.Target != q.target {
		if err := q.writeCounters(); err != nil {
			return err
		}
		q.target, q.total, q.oldest, q.shares = it.Target, store.Usage{}, it.AcceptedAt, map[wire.PublicKey]store.Usage{}
	}
	one := store.Usage{Items: 1, Bytes: it.Size}
	q.total, q.shares[it.Sender] = tables.AddUsage(q.total, one), tables.AddUsage(q.shares[it.Sender], one)
	return nil
}

func (q *queueTally) writeCounters() error {
	if q.total.Items == 0 {
		return nil
	}
	c := q.importer.tx.Conn
	if err := c.Run("UPDATE seqs SET items = ?, bytes = ?, mib = ?, oldest = ? WHERE target_pubkey = ?",
		q.total.Items, q.total.Bytes, q.total.MiB(), q.oldest, q.target); err != nil {
		return err
	}
	for sender, u := range q.shares {
		if err := c.Run("INSERT INTO shares VALUES (?, ?, ?, ?)", q.target, sender, u.Items, u.Bytes); err != nil {
			return err
		}
	}
	if a := q.importer.accounts[q.target]; a != "" {
		q.importer.accountUsage[a] = tables.AddUsage(q.importer.accountUsage[a], q.total)
	}
	return nil
}
