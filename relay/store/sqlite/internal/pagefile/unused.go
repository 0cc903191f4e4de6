package pagefile

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"maps"
	"os"
	"slices"
)

// Cleared is a view of a database file in which the unused bytes are zero. SQLite leaves deleted
// and moved rows in them: around the cells of a b-tree page, after the end of a record on its last
// overflow page, and on free pages. Its secure_delete covers only some of these, at a cost to
// every write, and its VACUUM requires space for a second file.
//
// The view repairs nothing. A page that is malformed, or that does not have exactly one
// reference, is shown unchanged, so that SQLite's check finds the same damage in the view.
type Cleared struct {
	file    *File
	uses    []pageUse // by page number
	layout  layout    // reused for every page
	scratch []byte    // one page
}

// pageUse says which bytes of a page are in use.
type pageUse struct {
	kind   useKind
	length uint16 // for usePrefix
}

type useKind uint8

const (
	useUnknown useKind = iota // nothing refers to the page, such as a pointer map
	useWhole                  // the page is full or in doubt
	useBTree                  // its layout lists the bytes
	usePrefix                 // the first length bytes
)

// Offsets in the file's header.
const (
	reservedOffset = 20
	freelistOffset = 32
	fileHeaderSize = 100
)

// ClearUnused reads the structure of db, and returns a view of it. db must have no WAL or
// journal. While the view is in use, only pages from the view may be written to db.
func ClearUnused(ctx context.Context, db *os.File) (*Cleared, error) {
	p, err := newFile(ctx, db)
	if err != nil {
		return nil, err
	}
	c := &Cleared{file: p, uses: make([]pageUse, p.pageCount+1), scratch: make([]byte, p.pageSize)}
	header := p.readAt(db, 0, fileHeaderSize)
	if header == nil {
		return c, p.firstErr
	}
	p.reserved = int64(header[reservedOffset])
	if roots, intact := p.Roots(); intact {
		c.markBTrees(append(slices.Collect(maps.Values(roots)), 1))
		c.markFreelist(pageNumber(header[freelistOffset:]))
	}
	return c, p.firstErr
}

// claim records a reference to page n, and reports whether it is the first to a page in the file.
func (c *Cleared) claim(n int64, use pageUse) bool {
	if n < 1 || n > c.file.pageCount {
		return false
	}
	if c.uses[n].kind != useUnknown {
		c.uses[n] = pageUse{kind: useWhole}
		return false
	}
	c.uses[n] = use
	return true
}

// keepPrefix returns the use of a page whose first length bytes hold data.
func (c *Cleared) keepPrefix(length int64) pageUse {
	if length >= c.file.usableSize() {
		return pageUse{kind: useWhole}
	}
	return pageUse{kind: usePrefix, length: uint16(length)}
}

// readStart fills b from the start of page n. It reports false if there is no such page.
func (c *Cleared) readStart(b []byte, n int64) bool {
	p := c.file
	return n >= 1 && n <= p.pageCount && p.readInto(b, p.db, (n-1)*p.pageSize) != nil
}

func (c *Cleared) markBTrees(todo []int64) {
	for len(todo) > 0 {
		n := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if !c.claim(n, pageUse{kind: useBTree}) || !c.readStart(c.scratch, n) || !c.layout.parse(c.file, n, c.scratch) {
			continue
		}
		slices.Reverse(c.layout.children) // visit them in order, which tends to be the file's
		todo = append(todo, c.layout.children...)
		for _, chain := range c.layout.overflows {
			c.markOverflow(chain)
		}
	}
}

// markOverflow follows a chain of pages, each of which starts with the number of the next.
func (c *Cleared) markOverflow(chain overflow) {
	var link [4]byte
	for n, left := chain.first, chain.size; left > 0 && c.readStart(link[:], n); left -= c.file.usableSize() - 4 {
		next, use := pageNumber(link[:]), pageUse{kind: useWhole}
		if next == 0 {
			use = c.keepPrefix(4 + min(left, c.file.pageSize))
		}
		if !c.claim(n, use) {
			return
		}
		n = next
	}
}

// markFreelist follows the trunk pages. Each has the number of the next, a count, and the
// numbers of that many free pages.
func (c *Cleared) markFreelist(trunk int64) {
	for page := c.scratch; c.readStart(page, trunk); trunk = pageNumber(page) {
		end := 8 + 4*pageNumber(page[4:])
		if !c.claim(trunk, c.keepPrefix(end)) || end > c.file.usableSize() {
			return
		}
		for leaf := range slices.Chunk(page[8:end], 4) {
			c.claim(pageNumber(leaf), c.keepPrefix(0))
		}
	}
}

// EachPage calls fn for every page in order, and stops at its first error. changed reports
// whether the page differs from the file's. fn may modify the page, but must not keep it. The last
// page of a truncated file is short.
func (c *Cleared) EachPage(fn func(page []byte, offset int64, changed bool) error) error {
	p, buf := c.file, make([]byte, 1<<20)
	for offset := int64(0); ; {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		n, readErr := p.db.ReadAt(buf, offset)
		if readErr != nil && readErr != io.EOF {
			return readErr
		}
		for page := range slices.Chunk(buf[:n], int(p.pageSize)) {
			changed := len(page) == int(p.pageSize) && c.clearPage(offset/p.pageSize+1, page)
			if err := fn(page, offset, changed); err != nil {
				return err
			}
			offset += int64(len(page))
		}
		if readErr == io.EOF {
			return nil
		}
	}
}

// clearPage zeroes the unused bytes of page n, and reports whether that changed any. It copies
// what is in use to an empty page, so no byte of a cell is lost even if cells overlap.
func (c *Cleared) clearPage(n int64, page []byte) (changed bool) {
	if n > c.file.pageCount {
		return false
	}
	var used []span
	switch use := c.uses[n]; {
	case use.kind == usePrefix:
		used = []span{{0, int(use.length)}}
	case use.kind == useBTree && c.layout.parse(c.file, n, page):
		used = c.layout.used
	default:
		return false
	}
	cleared := c.scratch[:c.file.usableSize()]
	clear(cleared)
	for _, s := range used {
		copy(cleared[s.start:s.end], page[s.start:])
	}
	if bytes.HasPrefix(page, cleared) {
		return false
	}
	copy(page, cleared)
	return true
}

// layout describes a b-tree page.
type layout struct {
	used      []span // the headers, the cell pointers and the cells
	children  []int64
	overflows []overflow
}

type span struct{ start, end int }

// overflow is the part of a record that is not in its cell.
type overflow struct{ first, size int64 }

// parse sets l to the layout of page n. It reports false unless the cells, the free blocks and
// the fragments add up to the page's content area, as SQLite's check requires.
func (l *layout) parse(p *File, n int64, page []byte) bool {
	l.used, l.children, l.overflows = l.used[:0], l.children[:0], l.overflows[:0]
	page = page[:p.usableSize()]
	header := 0
	if n == 1 {
		header = fileHeaderSize
	}
	kind, pointers := page[header], header+8
	interior := kind == indexInterior || kind == tableInterior
	if interior {
		pointers += 4
	} else if kind != indexLeaf && kind != tableLeaf {
		return false
	}
	gap, content := pointers+2*uint16At(page, header+3), uint16At(page, header+5)
	if content == 0 {
		content = 1 << 16
	}
	if gap > content || content > len(page) {
		return false
	}
	l.used = append(l.used, span{0, gap})
	total := int(page[header+7]) // the fragments, which have no header
	for ; pointers < gap; pointers += 2 {
		start := uint16At(page, pointers)
		if start < content || start > len(page)-4 {
			return false
		}
		size, ok := l.parseCell(p, kind, page[start:])
		if !ok {
			return false
		}
		l.used = append(l.used, span{start, start + size})
		total += size
	}
	if interior {
		l.children = append(l.children, pageNumber(page[header+8:]))
	}
	// Free blocks are linked in order. Each starts with the offset of the next and its own size.
	for start, earliest := uint16At(page, header+1), content; start != 0; start = uint16At(page, start) {
		if start < earliest || start > len(page)-4 {
			return false
		}
		size := uint16At(page, start+2)
		if earliest = start + size; size < 4 || earliest > len(page) {
			return false
		}
		l.used = append(l.used, span{start, start + 4})
		total += size
	}
	return total == len(page)-content
}

// parseCell adds the pages that the cell at the start of b refers to, and returns the cell's
// size. b has at least four bytes.
func (l *layout) parseCell(p *File, kind byte, b []byte) (size int, ok bool) {
	rest := b
	if kind == indexInterior || kind == tableInterior {
		l.children, rest = append(l.children, pageNumber(b)), b[4:]
	}
	var payload int64
	if kind != tableInterior {
		payload, rest = decodeVarint(rest)
	}
	if kind == tableInterior || kind == tableLeaf {
		_, rest = decodeVarint(rest) // the rowid
	}
	if rest == nil || payload < 0 {
		return 0, false
	}
	local := p.localSize(payload, kind != tableLeaf)
	size = len(b) - len(rest) + int(local)
	if local == payload {
		return max(size, 4), size <= len(b) // a cell has space for the header of a free block
	}
	if size+4 > len(b) {
		return 0, false
	}
	l.overflows = append(l.overflows, overflow{first: pageNumber(b[size:]), size: payload - local})
	return size + 4, true
}

func uint16At(b []byte, offset int) int { return int(binary.BigEndian.Uint16(b[offset:])) }
