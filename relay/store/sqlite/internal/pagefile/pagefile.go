// Package pagefile reads rows from a database file without SQLite, which stops at the first
// damaged page of a table and opens nothing if the header or the schema is damaged.
// It also finds a file's unused bytes, which SQLite has no function for. It never writes.
// The format is described at https://www.sqlite.org/fileformat2.html.
package pagefile

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// File is a database file with its WAL. It is not safe for concurrent use.
type File struct {
	db, wal   *os.File
	pageSize  int64 // in bytes
	reserved  int64 // bytes at the end of each page that hold no data
	pageCount int64
	inWAL     map[int64]int64 // offsets of the pages that the WAL has replaced
	ctx       context.Context // ends every read
	firstErr  error           // from ctx or the disk; it does not indicate damage
}

// Row is a row of a table or an entry of an index.
type Row struct {
	Values tables.Row
	RowID  int64
	Keyed  bool // from an index or a table without rowids
	Page   int64
}

// B-tree page types.
const (
	indexInterior = 2
	tableInterior = 5
	indexLeaf     = 10
	tableLeaf     = 13
)

// Read calls fn with the database at path and the commits in its WAL. Nothing
// else in this process may have the database open: closing the file drops its locks.
func Read(ctx context.Context, path string, fn func(*File) error) (err error) {
	db, err := os.Open(path)
	if err != nil {
		return err
	}
	defer db.Close()
	p, err := newFile(ctx, db)
	if err != nil {
		return err
	}
	if p.wal, err = os.Open(path + "-wal"); err == nil {
		defer p.wal.Close()
		p.indexWAL()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err = fn(p)
	return cmp.Or(p.firstErr, err)
}

// newFile returns db without its WAL. It assumes the usual page size if the header is damaged.
func newFile(ctx context.Context, db *os.File) (*File, error) {
	st, err := db.Stat()
	if err != nil {
		return nil, err
	}
	p := &File{db: db, pageSize: dbfile.PageSize, inWAL: map[int64]int64{}, ctx: ctx}
	if h := p.readAt(db, 0, 18); h != nil && string(h[:16]) == "SQLite format 3\x00" {
		size := int64(h[16])<<8 | int64(h[17])<<16 // 65536 is stored as 1
		if size >= 512 && size <= 1<<16 && size&(size-1) == 0 {
			p.pageSize = size
		}
	}
	p.pageCount = st.Size() / p.pageSize
	return p, nil
}

// readAt returns nil beyond the end of the file, and after an error.
func (p *File) readAt(f *os.File, offset, n int64) []byte {
	return p.readInto(make([]byte, n), f, offset)
}

// readInto is like readAt, but fills and returns b.
func (p *File) readInto(b []byte, f *os.File, offset int64) []byte {
	if p.firstErr == nil {
		p.firstErr = p.ctx.Err()
	}
	if p.firstErr != nil {
		return nil
	}
	if _, err := f.ReadAt(b, offset); err != nil {
		if err != io.EOF {
			p.firstErr = err
		}
		return nil
	}
	return b
}

// indexWAL finds the newest committed frame of each page.
func (p *File) indexWAL() {
	const headerSize, frameHeaderSize = 32, 24
	header, pending := p.readAt(p.wal, 0, headerSize), map[int64]int64{}
	for at := int64(headerSize); header != nil; at += frameHeaderSize + p.pageSize {
		frame := p.readAt(p.wal, at, frameHeaderSize+p.pageSize)
		if frame == nil || string(frame[8:16]) != string(header[16:24]) { // another salt: from before a checkpoint
			return
		}
		pending[pageNumber(frame)] = at + frameHeaderSize
		if commit := pageNumber(frame[4:]) != 0; commit {
			for n, offset := range pending {
				p.inWAL[n] = offset
				if n <= p.pageCount+int64(len(pending))+1 {
					p.pageCount = max(p.pageCount, n)
				}
			}
			clear(pending)
		}
	}
}

func pageNumber(b []byte) int64 { return int64(binary.BigEndian.Uint32(b)) }

func (p *File) readPage(n int64) []byte {
	if offset, ok := p.inWAL[n]; ok {
		return p.readAt(p.wal, offset, p.pageSize)
	}
	if n < 1 || n > p.pageCount {
		return nil
	}
	return p.readAt(p.db, (n-1)*p.pageSize, p.pageSize)
}

// Walk calls each for every readable row of the b-tree at root. It returns the
// pages that it could not read in full.
func (p *File) Walk(root int64, each func(Row)) (damaged []int64) {
	seen := map[int64]bool{}
	for todo := []int64{root}; len(todo) > 0; todo = todo[1:] {
		n := todo[0]
		if seen[n] {
			damaged = append(damaged, n)
			continue
		}
		seen[n] = true
		children, ok := p.readCells(n, each)
		todo = append(todo, children...)
		if !ok {
			damaged = append(damaged, n)
		}
	}
	return damaged
}

// Scan calls each for every row in the file, including rows that no b-tree leads
// to and old rows on free pages. Mail cannot pose as a b-tree page: an overflow
// page starts with a page number, whose first byte is 0 below 128 GiB.
func (p *File) Scan(each func(Row)) {
	for n := int64(1); n <= p.pageCount && p.firstErr == nil; n++ {
		p.readCells(n, each)
	}
}

// Rows returns the readable rows of one page.
func (p *File) Rows(page int64) (rows []Row) {
	p.readCells(page, func(r Row) { rows = append(rows, r) })
	return rows
}

// readCells calls each for the readable rows of one page and returns its child pages.
func (p *File) readCells(n int64, each func(Row)) (children []int64, ok bool) {
	page := p.readPage(n)
	if page == nil {
		return nil, false
	}
	header := page
	if n == 1 {
		header = page[100:]
	}
	kind, cells, pointers := header[0], int(binary.BigEndian.Uint16(header[3:])), header[8:]
	interior := kind == indexInterior || kind == tableInterior
	if interior {
		children, pointers = append(children, pageNumber(pointers)), pointers[4:]
	} else if kind != indexLeaf && kind != tableLeaf {
		return nil, false
	}
	ok = cells <= len(pointers)/2
	for i := range min(cells, len(pointers)/2) {
		at := int(binary.BigEndian.Uint16(pointers[2*i:]))
		if at < len(page)-len(pointers) || at > len(page)-4 {
			ok = false
			continue
		}
		cell := page[at:]
		if interior {
			children, cell = append(children, pageNumber(cell)), cell[4:]
		}
		if kind == tableInterior {
			continue
		}
		r := Row{Keyed: kind != tableLeaf, Page: n}
		size, cell := decodeVarint(cell)
		if !r.Keyed {
			r.RowID, cell = decodeVarint(cell)
		}
		if r.Values = decodeRecord(p.readPayload(cell, size, r.Keyed)); r.Values == nil {
			ok = false
			continue
		}
		each(r)
	}
	return children, ok
}

// readPayload returns the size bytes of a record that starts in cell and may continue
// on overflow pages, or nil.
func (p *File) readPayload(cell []byte, size int64, keyed bool) []byte {
	local := p.localSize(size, keyed)
	if local == size {
		if size < 0 || size > int64(len(cell)) {
			return nil
		}
		return cell[:size]
	}
	if local+4 > int64(len(cell)) || size > p.pageCount*p.pageSize {
		return nil
	}
	record, next := cell[:local:local], pageNumber(cell[local:])
	for int64(len(record)) < size {
		page := p.readPage(next)
		if page == nil {
			return nil
		}
		record, next = append(record, page[4:min(p.usableSize(), 4+size-int64(len(record)))]...), pageNumber(page)
	}
	return record
}

// usableSize returns how many bytes of a page can hold data.
func (p *File) usableSize() int64 { return p.pageSize - p.reserved }

// localSize returns how many of a record's size bytes are stored in its cell.
func (p *File) localSize(size int64, keyed bool) int64 {
	usable := p.usableSize()
	maxLocal := usable - 35
	if keyed {
		maxLocal = (usable-12)*64/255 - 23
	}
	if size <= maxLocal {
		return size
	}
	minLocal := (usable-12)*32/255 - 23
	if local := minLocal + (size-minLocal)%(usable-4); local <= maxLocal {
		return local
	}
	return minLocal
}

// decodeRecord returns nil unless the values fill the record exactly.
func decodeRecord(record []byte) (values tables.Row) {
	headerSize, rest := decodeVarint(record)
	start := int64(len(record) - len(rest))
	if headerSize <= start || headerSize > int64(len(record)) {
		return nil
	}
	body := record[headerSize:]
	for types := record[start:headerSize]; len(types) > 0; {
		var kind int64
		if kind, types = decodeVarint(types); kind < 0 || kind == 10 || kind == 11 {
			return nil
		}
		size := (kind - 12) / 2
		if kind < 12 {
			size = [...]int64{0, 1, 2, 3, 4, 6, 8, 8, 0, 0}[kind]
		}
		if size > int64(len(body)) {
			return nil
		}
		values, body = append(values, decodeValue(kind, body[:size])), body[size:]
	}
	if len(body) > 0 {
		return nil
	}
	return values
}

func decodeValue(kind int64, b []byte) any {
	switch {
	case kind == 0:
		return nil
	case kind <= 6:
		v := int64(int8(b[0]))
		for _, c := range b[1:] {
			v = v<<8 | int64(c)
		}
		return v
	case kind == 7:
		return math.Float64frombits(binary.BigEndian.Uint64(b))
	case kind <= 9:
		return kind - 8
	case kind%2 == 0:
		return b
	}
	return string(b)
}

// decodeVarint decodes SQLite's variable-length integer. It returns -1 if b is too short.
func decodeVarint(b []byte) (v int64, rest []byte) {
	for i, c := range b {
		if i == 8 {
			return v<<8 | int64(c), b[9:]
		}
		v = v<<7 | int64(c&0x7f)
		if c < 0x80 {
			return v, b[i+1:]
		}
	}
	return -1, nil
}

// Roots returns the root page of each table and index. If the schema is damaged,
// some are missing or come from free pages and may be out of date.
func (p *File) Roots() (roots map[string]int64, intact bool) {
	roots = map[string]int64{}
	add := func(r Row) {
		v := r.Values
		if len(v) != 5 {
			return
		}
		hasRoot := v.Text(0) == "table" || v.Text(0) == "index"
		if hasRoot && roots[v.Text(1)] == 0 {
			roots[v.Text(1)] = v.Int(3)
		}
	}
	intact = len(p.Walk(1, add)) == 0 && len(roots) > 0
	if !intact {
		p.Scan(add)
	}
	return roots, intact
}
