package tsimport

import (
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// copyItems copies the queues one after the other, and counts their items.
func (i *importer) copyItems() error {
	var target wire.PublicKey
	err := i.copyTable("items", &i.result.Items, func(r *tsRow) error {
		it := i.parseItem(r)
		if r.err != nil {
			return r.err
		}
		if it.Target != target { // keep only one queue's counters in memory
			if err := i.tx.FlushCounters(); err != nil {
				return err
			}
			i.tx.Begin()
			target = it.Target
		}
		if err := i.tx.Conn.Run("INSERT INTO items ("+tables.ItemColumns+", wire) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
			it.Target, it.Seq, it.Kind, it.ID, it.Sender, it.SenderHost, it.Hash, it.Size, it.AcceptedAt, it.ExpiresAt, it.Wire); err != nil {
			return err
		}
		if r.index == 1 {
			i.step("first item")
		}
		i.result.ItemBytes += it.Size
		return i.tx.Charge(it)
	})
	if err != nil {
		return err
	}
	return i.tx.FlushCounters()
}

func (i *importer) parseItem(r *tsRow) store.Item {
	it := store.Item{Target: r.keyColumn("target_pubkey"), Seq: r.intColumn("seq", 1), Kind: r.textColumn("kind"), ID: r.textColumn("item_id"),
		Sender: r.keyColumn("sender_pubkey"), SenderHost: r.optionalText("sender_host"), Hash: r.hashColumn("wire_hash"), Size: r.intColumn("bytes", 1),
		AcceptedAt: r.timeColumn("accepted_at"), ExpiresAt: r.optionalTime("expires_at"), Wire: r.blobColumn("wire")}
	if r.err != nil {
		return it
	}
	if it.SenderHost == "" && it.Kind != store.KindExpired { // schema 1 does not record it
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
