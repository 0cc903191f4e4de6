// Package rekey binds a store to a new relay key, and finds the keys that it had before.
package rekey

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Bind replaces the store's key from with to. It signs the queued and held expiry notices
// again, keeping their IDs and seqs, and counts them in result. All dedup rows of notices
// move to the new key, so that no sender gets a notice twice.
func Bind(t *tables.Tx, from wire.PublicKey, to wire.PrivateKey, result *revocation.Rekey) error {
	if err := t.Conn.Run("UPDATE OR REPLACE dedup SET sender_pubkey = ? WHERE sender_pubkey = ?", to.Public(), from); err != nil {
		return err
	}
	for _, held := range []bool{false, true} {
		for last, n := (store.Item{}), BatchSize; n == BatchSize; {
			notices, err := noticesAfter(t, last, held, from)
			if err != nil {
				return err
			}
			for _, last = range notices {
				if err := signNotice(t, last, held, from, to, result); err != nil {
					return err
				}
			}
			n = len(notices)
		}
	}
	return t.SetMeta("relay_pubkey", to.Public())
}

// BatchSize is the number of notices that Bind holds in memory.
const BatchSize = 500

// noticesAfter returns the next batch of notices signed by from, ordered by queue and seq.
func noticesAfter(t *tables.Tx, last store.Item, held bool, from wire.PublicKey) ([]store.Item, error) {
	return t.Conn.Collect(tables.ItemWithWireOf, "SELECT "+tables.ItemColumns+", wire FROM "+tables.ItemTable(held)+` WHERE kind = ? AND sender_pubkey = ? AND (target_pubkey, seq) > (?, ?)
		ORDER BY target_pubkey, seq LIMIT ?`, store.KindExpired, from, last.Target, last.Seq, BatchSize)
}

func signNotice(t *tables.Tx, it store.Item, held bool, from wire.PublicKey, to wire.PrivateKey, result *revocation.Rekey) error {
	body := it.Wire
	if n, err := wire.ParseExpiryNotice(it.Wire, from); err == nil {
		sign := wire.MakeExpiryNotice
		if n.Discarded {
			sign = wire.MakeDiscardNotice
		}
		_, body = sign(to, n.ItemID, n.Target, n.AcceptedAt, n.ExpiredAt)
		result.Notices++
	} else if errors.Is(err, wire.ErrMalformed) || errors.Is(err, wire.ErrBadSignature) {
		result.NoticesLeft++
	} else {
		return err
	}
	hash, size := wire.Hash(body), int64(len(body))
	if err := t.Conn.Run("UPDATE "+tables.ItemTable(held)+" SET sender_pubkey = ?, wire = ?, wire_hash = ?, bytes = ? WHERE target_pubkey = ? AND seq = ?",
		to.Public(), body, hash, size, it.Target, it.Seq); err != nil {
		return err
	}
	if err := t.Conn.Run("UPDATE dedup SET wire_hash = ? WHERE sender_pubkey = ? AND item_id = ? AND target_pubkey = ?",
		hash, to.Public(), it.ID, it.Target); err != nil {
		return err
	}
	it.Sender, it.Held = from, held
	if err := t.Uncharge(it); err != nil {
		return err
	}
	it.Sender, it.Size = to.Public(), size
	return t.Charge(it) // it keeps its seq, and Uncharge has marked the queue's oldest time as stale
}

// FormerKeysInFile is like revocation.FormerKeys, but reads the pages of the store at path, which may
// be damaged or missing. This process must not have it open.
func FormerKeysInFile(ctx context.Context, path string, key wire.PublicKey) ([]string, error) {
	var receipts []string
	add := func(r pagefile.Row) {
		if v := r.Values; len(v) == 4 && v.Text(2) == "rekey" {
			receipts = append(receipts, v.Text(3))
		}
	}
	err := pagefile.Read(ctx, path, func(p *pagefile.File) error {
		if roots, whole := p.Roots(); !whole || len(p.Walk(roots["ops"], add)) > 0 {
			p.Scan(add)
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the rekeys in the store's log: %w", err)
	}
	return revocation.FormerKeysIn(receipts, key), nil
}
