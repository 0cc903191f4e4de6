package tables

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (t *Tx) QuarantineDamaged(it store.Item, at time.Time) (damaged bool, err error) {
	// The writer's cache may still hold the pages as they were before the damage.
	if t.Conn.remote == nil {
		if err := t.Conn.Run("PRAGMA shrink_memory"); err != nil {
			return false, err
		}
	}
	held := it.Held
	it, err = t.Conn.findOne(ItemWithWireOf, "SELECT "+ItemColumns+", wire FROM "+ItemTable(held)+byItemKey, it.Target, it.Seq)
	if err != nil || it.Intact() {
		return false, err
	}
	reason := fmt.Sprintf("damaged on disk: it does not match the SHA-256 %x that it was accepted with", it.Hash)
	it.Size = int64(len(it.Wire)) // the size in the counters, even if the bytes column is damaged
	if !held {
		// No check for free space: the queue must stay deliverable, because its acks free space.
		if err := t.Conn.Run("UPDATE items SET bytes = ?"+byItemKey, it.Size, it.Target, it.Seq); err != nil {
			return false, err
		}
		if err := t.moveToQuarantine(it, at, store.ActorIntegrity, reason); err != nil {
			return false, err
		}
	}
	_, err = t.Conn.Exec("UPDATE quarantine SET wire_hash = ?, bytes = ?, actor = ?, reason = ?"+byItemKey,
		wire.Hash(it.Wire), it.Size, store.ActorIntegrity, reason, it.Target, it.Seq)
	return err == nil, err
}

func (t *Tx) ForgetItem(it store.Item) error {
	senders, err := t.allKeysOf(it.Sender, maxRecentKeys)
	if err != nil {
		return err
	}
	for _, sender := range append(senders, it.Sender) {
		if err := t.Conn.Send("DELETE FROM dedup"+ByDedupKey+" AND seq = ?", sender, it.ID, it.Target, it.Seq); err != nil {
			return err
		}
	}
	return nil
}
