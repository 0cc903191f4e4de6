package tables

import (
	"bytes"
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
	return r.Conn.findOne(func(row Row) time.Time { return row.Time(0) }, "SELECT iat FROM sender_lists WHERE target_pubkey = ?", target)
}

func (r Reader) SenderLists(after wire.PublicKey, each func(store.SenderList) bool) error {
	return r.scanRanges(func(row Row) bool {
		return each(store.SenderList{Target: row.Key(0), Senders: UnpackKeys(row.Bytes(1)), IAT: row.Time(2)})
	}, indexRange{"SELECT target_pubkey, senders, iat FROM sender_lists WHERE target_pubkey > ? ORDER BY target_pubkey", []any{after}})
}

func (r Reader) ListedBy(sender wire.PublicKey) ([]wire.PublicKey, error) {
	return r.Conn.Collect(KeyOf, "SELECT target_pubkey FROM listed_senders WHERE sender_pubkey = ?", sender)
}

const selectSenders = "SELECT senders FROM sender_lists WHERE target_pubkey = ?"

func (r Reader) Accepts(target, sender wire.PublicKey) (listed, named bool, err error) {
	listed, err = r.Conn.One(func(row Row) { named = containsKey(row.Bytes(0), sender) }, selectSenders, target)
	return listed, named, err
}

func (r Reader) SenderCount(target wire.PublicKey) (n int, listed bool, err error) {
	listed, err = r.Conn.One(func(row Row) { n = int(row.Int(0)) },
		"SELECT length(senders) / 32 FROM sender_lists WHERE target_pubkey = ?", target) // length does not read the blob
	return n, listed, err
}

// SenderListTime is Reader.SenderListTime. In a Prefetch, it also reads what PutSenderList needs.
func (t *Tx) SenderListTime(target wire.PublicKey) (time.Time, error) {
	if t.Conn.batch != nil {
		_, _ = t.listedSenders(target) // a failed statement is in Conn.Failed
	}
	return t.Reader.SenderListTime(target)
}

func (t *Tx) PutSenderList(l store.SenderList) error {
	was, err := t.listedSenders(l.Target)
	if err != nil {
		return err
	}
	packed := packKeys(l.Senders)
	t.Conn.hosts.listings = nil
	t.Conn.changeHost(l.Target)
	err = t.Conn.writeScoped(func() error {
		return t.Conn.Send(upsert("sender_lists", "target_pubkey", "target_pubkey, senders, iat, record, sig"), l.Target, packed, l.IAT, l.Record, l.Sig)
	})
	if err != nil {
		return err
	}
	return t.indexSenders(l.Target, was, packed)
}

// listedSenders returns the packed keys in a host's list, or none if it has no list.
func (r Reader) listedSenders(target wire.PublicKey) (packed []byte, err error) {
	_, err = r.Conn.One(func(row Row) { packed = row.Bytes(0) }, selectSenders, target)
	return packed, err
}

// indexSenders changes a target's rows in listed_senders from one list of packed keys to another.
func (t *Tx) indexSenders(target wire.PublicKey, was, now []byte) error {
	for _, s := range UnpackKeys(was) {
		if containsKey(now, s) {
			continue
		}
		if err := t.Conn.Send("DELETE FROM listed_senders WHERE sender_pubkey = ? AND target_pubkey = ?", s, target); err != nil {
			return err
		}
	}
	for _, s := range UnpackKeys(now) {
		if containsKey(was, s) {
			continue
		}
		if err := t.Conn.Send("INSERT INTO listed_senders VALUES (?, ?)", s, target); err != nil {
			return err
		}
	}
	return nil
}

func (t *Tx) dropSenderList(target wire.PublicKey) error {
	was, err := t.listedSenders(target)
	if err != nil {
		return err
	}
	if err := t.indexSenders(target, was, nil); err != nil {
		return err
	}
	return t.Conn.Send("DELETE FROM sender_lists WHERE target_pubkey = ?", target)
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
