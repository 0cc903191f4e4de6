package tables

import (
	"bytes"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r Reader) SenderList(target wire.PublicKey) (l store.SenderList, err error) {
	ok, err := r.Conn.One(func(row Row) {
		l = store.SenderList{Target: target, Senders: UnpackKeys(row.Bytes(0)), IAT: row.Time(1), Record: row.Bytes(2), Sig: row.Text(3)}
	}, "SELECT senders, iat, record, sig FROM sender_lists WHERE target_pubkey = ?", target)
	return l, requireFound(ok, err)
}

func (r Reader) SenderListTime(target wire.PublicKey) (time.Time, error) {
	return findOne(r.Conn, func(row Row) time.Time { return row.Time(0) }, "SELECT iat FROM sender_lists WHERE target_pubkey = ?", target)
}

func (r Reader) SenderLists(after wire.PublicKey, each func(store.SenderList) bool) error {
	return r.scanRanges(func(row Row) bool {
		return each(store.SenderList{Target: row.Key(0), Senders: UnpackKeys(row.Bytes(1)), IAT: row.Time(2)})
	}, indexRange{"SELECT target_pubkey, senders, iat FROM sender_lists WHERE target_pubkey > ? ORDER BY target_pubkey", []any{after}})
}

func (r Reader) ListedBy(sender wire.PublicKey) ([]wire.PublicKey, error) {
	return Collect(r.Conn, KeyOf, "SELECT target_pubkey FROM listed_senders WHERE sender_pubkey = ?", sender)
}

func (r Reader) Accepts(target, sender wire.PublicKey) (listed, named bool, err error) {
	listed, err = r.Conn.One(func(row Row) { named = containsKey(row.Bytes(0), sender) },
		"SELECT senders FROM sender_lists WHERE target_pubkey = ?", target)
	return listed, named, err
}

func (r Reader) SenderCount(target wire.PublicKey) (n int, listed bool, err error) {
	listed, err = r.Conn.One(func(row Row) { n = int(row.Int(0)) },
		"SELECT length(senders) / 32 FROM sender_lists WHERE target_pubkey = ?", target) // length does not read the blob
	return n, listed, err
}

func (t *Tx) PutSenderList(l store.SenderList) error {
	if err := t.dropSenderList(l.Target); err != nil {
		return err
	}
	if err := t.Conn.Run("INSERT INTO sender_lists (target_pubkey, senders, iat, record, sig) VALUES (?, ?, ?, ?, ?)",
		l.Target, packKeys(l.Senders), l.IAT, l.Record, l.Sig); err != nil {
		return err
	}
	for _, s := range UnpackKeys(packKeys(l.Senders)) {
		if err := t.Conn.Send("INSERT INTO listed_senders VALUES (?, ?)", s, l.Target); err != nil {
			return err
		}
	}
	return nil
}

func (t *Tx) dropSenderList(target wire.PublicKey) error {
	senders, err := findOne(t.Conn, func(row Row) []byte { return row.Bytes(0) }, "SELECT senders FROM sender_lists WHERE target_pubkey = ?", target)
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, s := range UnpackKeys(senders) {
		if err := t.Conn.Send("DELETE FROM listed_senders WHERE sender_pubkey = ? AND target_pubkey = ?", s, target); err != nil {
			return err
		}
	}
	return t.Conn.Run("DELETE FROM sender_lists WHERE target_pubkey = ?", target)
}

// packKeys concatenates keys, sorted and without duplicates, so that containsKey can search
// them in place.
func packKeys(keys []wire.PublicKey) []byte {
	sorted := slices.Clone(keys)
	slices.SortFunc(sorted, func(a, b wire.PublicKey) int { return bytes.Compare(a[:], b[:]) })
	out := make([]byte, 0, 32*len(keys))
	for _, k := range slices.Compact(sorted) {
		out = append(out, k[:]...)
	}
	return out
}

// UnpackKeys splits concatenated keys.
func UnpackKeys(b []byte) []wire.PublicKey {
	keys := make([]wire.PublicKey, len(b)/32)
	for i := range keys {
		copy(keys[i][:], b[32*i:])
	}
	return keys
}

func containsKey(packed []byte, key wire.PublicKey) bool {
	_, found := sort.Find(len(packed)/32, func(i int) int { return bytes.Compare(key[:], packed[32*i:32*i+32]) })
	return found
}
