package sqlite

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/rowscan"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/keysort"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// dedupSortMemory equals the cache of a connection that reads a whole store, which is what
// SQLite would sort in.
const dedupSortMemory = 4 << 20

// errIrregularDedup means that a dedup row breaks the table's constraints or its order.
var errIrregularDedup = errors.New("irregular dedup row")

// hashDedup is a faster hashRows for the dedup table, which is most of a store. The digest orders
// its rows by sender, ID and target. Since schema 8 the table is ordered by ID, sender and
// target, so it is enough to group the rows by sender.
//
// If a row is irregular, hashDedup hashes nothing and returns false.
func (cr *contentsReader) hashDedup(p partQuery, sum *partHasher) (hashed bool, err error) {
	file := sqliteos.NewSortFile(cr.path, cr.scratch)
	defer func() { err = errors.Join(err, file.Close()) }()
	sorter := keysort.New(file, dedupSortMemory)
	if err := cr.collectDedup(p, sorter); errors.Is(err, errIrregularDedup) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	var encoded []byte
	return true, sorter.Merge(func(sender wire.PublicKey, records []byte) error {
		d := dedupRow{sender: sender}
		for len(records) > 0 {
			if err := cr.countProgress(); err != nil {
				return err
			}
			records = d.unpackRecord(records)
			cr.contents.checkTime(p.name, d.acceptedAt)
			encoded = d.appendValues(encoded[:0])
			sum.addEncoded(encoded)
		}
		return nil
	})
}

// collectDedup adds the table's rows to sorter.
func (cr *contentsReader) collectDedup(p partQuery, sorter *keysort.Sorter) error {
	var d, previous dedupRow
	var record []byte
	scanned := 0
	return cr.conn.ScanTable(func(r rowscan.Row) error {
		if scanned++; scanned%progressRows == 0 {
			if err := cr.reportProgress(); err != nil { // which lets the caller throttle the scan
				return err
			}
		}
		d, previous = previous, d
		if !d.copyFrom(r) || !d.isAfter(&previous) {
			return errIrregularDedup
		}
		if cr.except[d.sender] || cr.except[d.target] {
			return nil
		}
		record = d.appendRecord(record[:0])
		return sorter.Add(d.sender, record)
	}, p.from, p.columns)
}

// dedupRow holds the columns of PartDedup.
type dedupRow struct {
	sender, target  wire.PublicKey
	id              []byte
	wireHash        [32]byte
	seq, acceptedAt int64
}

// copyFrom reports whether every value of r has its column's type and length.
func (d *dedupRow) copyFrom(r rowscan.Row) bool {
	copyBlob := func(to []byte, column int) bool {
		b, _ := r.Bytes(column)
		copy(to, b)
		return len(b) == len(to)
	}
	id, hasID := r.Text(1)
	seq, hasSeq := r.Int(4)
	at, hasTime := r.Int(5)
	d.id, d.seq, d.acceptedAt = append(d.id[:0], id...), seq, at
	return hasID && hasSeq && hasTime && copyBlob(d.sender[:], 0) && copyBlob(d.target[:], 2) && copyBlob(d.wireHash[:], 3)
}

// isAfter compares two rows by the table's primary key.
func (d *dedupRow) isAfter(other *dedupRow) bool {
	order := bytes.Compare(d.id, other.id)
	if order == 0 {
		order = bytes.Compare(d.sender[:], other.sender[:])
	}
	if order == 0 {
		order = bytes.Compare(d.target[:], other.target[:])
	}
	return order > 0
}

// appendRecord packs all columns but the sender, in no more space than SQLite's sorter would use.
func (d *dedupRow) appendRecord(b []byte) []byte {
	b = append(b, d.target[:]...)
	b = append(b, d.wireHash[:]...)
	b = binary.AppendVarint(b, d.seq)
	b = binary.AppendVarint(b, d.acceptedAt)
	b = binary.AppendVarint(b, int64(len(d.id)))
	return append(b, d.id...)
}

// unpackRecord reverses appendRecord, and returns the bytes after the record.
func (d *dedupRow) unpackRecord(b []byte) (rest []byte) {
	nextInt := func() int64 {
		v, n := binary.Varint(b)
		b = b[n:]
		return v
	}
	b = b[copy(d.target[:], b):]
	b = b[copy(d.wireHash[:], b):]
	d.seq = nextInt()
	d.acceptedAt = nextInt()
	idLength := nextInt()
	d.id = b[:idLength]
	return b[idLength:]
}

// appendValues encodes the row as partHasher.addRow would.
func (d *dedupRow) appendValues(b []byte) []byte {
	b = dump.AppendValue(b, d.sender[:])
	b = dump.AppendText(b, d.id)
	b = dump.AppendValue(b, d.target[:])
	b = dump.AppendValue(b, d.wireHash[:])
	b = dump.AppendValue(b, d.seq)
	return dump.AppendValue(b, d.acceptedAt)
}
