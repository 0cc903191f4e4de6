package sqlite

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	_ store.RotationReader = reader{}
	_ store.RotationTx     = (*tx)(nil)
)

const rotationColumns = "old_pubkey, new_pubkey, host_name, record, at"

func rotationRow(r row) store.Rotation {
	return store.Rotation{Old: r.key(0), New: r.key(1), Name: r.text(2), Record: r.bytes(3), At: r.time(4)}
}

func (r reader) RecordedRotation(old wire.PublicKey) (store.Rotation, error) {
	return r.rotationIn("rotations", old)
}

func (r reader) PublishedRotation(old wire.PublicKey) (store.Rotation, error) {
	return r.rotationIn("published_rotations", old)
}

func (r reader) rotationIn(table string, old wire.PublicKey) (rot store.Rotation, err error) {
	ok, err := r.c.one(func(row row) { rot = rotationRow(row) }, "SELECT "+rotationColumns+" FROM "+table+" WHERE old_pubkey = ?", old)
	return rot, found(ok, err)
}

// recordRotation stores the record, withdraws the old key's encryption keys and
// extends the host's lineage.
func (t *tx) recordRotation(r store.Rotation) error {
	for _, q := range []string{"DELETE FROM enc_ads WHERE host_pubkey = ?", "DELETE FROM enc_ad_records WHERE host_pubkey = ?"} {
		if _, err := t.c.exec(q, r.Old); err != nil {
			return err
		}
	}
	if _, err := t.c.exec("INSERT OR REPLACE INTO rotations ("+rotationColumns+") VALUES (?, ?, ?, ?, ?)",
		r.Old, r.New, r.Name, r.Record, r.At); err != nil {
		return err
	}
	if err := t.joinLineages(r); err != nil {
		return err
	}
	l, err := t.lineage(r.New)
	if err != nil {
		return err
	}
	if _, err := t.c.exec(clearIdleSenders+" AND lineage = ?", l.id); err != nil {
		return err
	}
	return t.movePublished(r.Old, l.current)
}

// movePublished counts a key's published rotations against its successor. If
// together they exceed the limit, those published first are kept.
func (t *tx) movePublished(from, to wire.PublicKey) error {
	n, err := t.c.exec("UPDATE published_rotations SET publisher = ? WHERE publisher = ?", to, from)
	if err != nil || n == 0 {
		return err
	}
	_, err = t.c.exec(`DELETE FROM published_rotations WHERE rowid IN
		(SELECT rowid FROM published_rotations WHERE publisher = ? ORDER BY at, rowid LIMIT -1 OFFSET ?)`, to, store.MaxPublishedRotations)
	return err
}

func (t *tx) PublishRotations(host wire.PublicKey, links []store.Rotation) error {
	host, err := t.CurrentKey(host)
	if err != nil {
		return err
	}
	var stored int64
	if _, err := t.c.one(func(r row) { stored = r.int(0) }, "SELECT count(*) FROM published_rotations WHERE publisher = ?", host); err != nil {
		return err
	}
	for _, r := range slices.Backward(links) {
		if stored >= store.MaxPublishedRotations {
			break
		}
		if _, err := t.PublishedRotation(r.Old); err == nil {
			continue
		} else if !errors.Is(err, store.ErrNotFound) {
			return err
		}
		if !t.take(int64(len(r.Record))) {
			return store.ErrFull
		}
		if _, err := t.c.exec("INSERT INTO published_rotations ("+rotationColumns+", publisher) VALUES (?, ?, ?, ?, ?, ?)",
			r.Old, r.New, r.Name, r.Record, r.At, host); err != nil {
			return err
		}
		stored++
	}
	return nil
}
