package hostdb

import (
	"slices"
	"time"
)

// Quarantined is a row of the table quarantine.
type Quarantined struct {
	ID                                   int64
	Relay, Epoch                         string
	Seq                                  int64
	Kind, ItemID, Sender, Claims, Reason string
	Bytes                                int64
	At                                   time.Time
	Wire                                 []byte
}

const quarantineColumns = "id, relay, epoch, seq, kind, item_id, sender, claims, reason, bytes, at"

func (q *Quarantined) columns() []any {
	return []any{&q.ID, &q.Relay, &q.Epoch, &q.Seq, &q.Kind, &q.ItemID, &q.Sender, &q.Claims, &q.Reason, &q.Bytes, scanMillis(&q.At)}
}

// Insert stores q, unless the same item from the same sender is in quarantine already.
func (q Quarantined) Insert(t *Tx) error {
	return t.Exec(`INSERT INTO quarantine (relay, epoch, seq, kind, item_id, sender, claims, reason, wire, at)
		SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10
		WHERE NOT EXISTS (SELECT 1 FROM quarantine WHERE item_id = ?5 AND sender = ?6 AND kind = ?4 AND wire = ?9)`,
		q.Relay, q.Epoch, q.Seq, q.Kind, q.ItemID, q.Sender, q.Claims, q.Reason, q.Wire, t.Now)
}

// QuarantineSize returns the number and the total size of the quarantined items.
func QuarantineSize(t *Tx) (items, bytes int64, err error) {
	_, err = t.Get("SELECT count(*), coalesce(sum(bytes), 0) FROM quarantine", nil, &items, &bytes)
	return items, bytes, err
}

// ListQuarantined returns up to limit items with IDs greater than after, without their bytes.
func ListQuarantined(t *Tx, after int64, limit int) ([]Quarantined, error) {
	return t.Collect((*Quarantined).columns, "SELECT "+quarantineColumns+" FROM quarantine WHERE id > ? ORDER BY id LIMIT ?", after, limit)
}

// FindQuarantined returns one item with its bytes.
func FindQuarantined(t *Tx, id int64) (q Quarantined, found bool, err error) {
	found, err = t.Get("SELECT "+quarantineColumns+", wire FROM quarantine WHERE id = ?", []any{id}, append(q.columns(), &q.Wire)...)
	return q, found, err
}

// KeepQuarantined records why the retry of an item failed.
func KeepQuarantined(t *Tx, id int64, reason string) error {
	return t.Exec("UPDATE quarantine SET reason = ?, retried_at = ? WHERE id = ?", reason, t.Now, id)
}

// DeleteQuarantined deletes an item.
func DeleteQuarantined(t *Tx, id int64) error {
	return t.Exec("DELETE FROM quarantine WHERE id = ?", id)
}

// The reasons for which a quarantined item may be accepted later.
const (
	NotPaired    = "rejected:host not paired"
	BadSignature = "rejected:bad signature"
)

// Releasable returns up to limit quarantined items whose sender has become known: the claimed
// host is now paired, and the item was pushed with its current or a former key. An item with a
// bad signature qualifies once after each of that host's key rotations. The oldest come first.
func Releasable(t *Tx, limit int) (ids []int64, err error) {
	if found, err := t.Exists("SELECT 1 FROM quarantine"); err != nil || !found {
		return nil, err
	}
	peers, err := AllPeers(t)
	if err != nil {
		return nil, err
	}
	for _, p := range peers {
		keys, err := KeysOf(t, p)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			found, err := t.Column[int64](`SELECT id FROM quarantine WHERE sender = ? AND claims = ?
				AND (reason = ? OR reason = ? AND retried_at = 0) ORDER BY id LIMIT ?`, key.String(), p.HostID, NotPaired, BadSignature, limit)
			if err != nil {
				return nil, err
			}
			ids = append(ids, found...)
		}
	}
	slices.Sort(ids)
	return ids[:min(len(ids), limit)], nil
}
