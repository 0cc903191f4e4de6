//go:build linux

package powercut

import "slices"

const (
	blockSize  = 4096 // the unit of writeback
	sectorSize = 512  // the unit of a torn write
)

// A block never changes once it is in a file, so versions of a file can share it.
type block [blockSize]byte

// content is one version of a file's bytes. A nil block reads as zeros.
type content struct {
	size   int
	blocks []*block
}

// A change replaces the block at index or, if data is nil, sets the file's size.
type change struct {
	index, size int
	data        *block
}

func (c content) clone() content { return content{c.size, slices.Clone(c.blocks)} }

func (c content) copyBlock(index int) *block {
	if index >= len(c.blocks) || c.blocks[index] == nil {
		return new(block)
	}
	return new(*c.blocks[index])
}

func (c content) read(p []byte, offset int) []byte {
	p = p[:max(min(len(p), c.size-offset), 0)]
	for done := 0; done < len(p); {
		at := offset + done
		done += copy(p[done:], c.copyBlock(at / blockSize)[at%blockSize:])
	}
	return p
}

func (c *content) apply(ch change) {
	if ch.data != nil {
		if ch.index < len(c.blocks) { // otherwise the file's growth was lost
			c.blocks[ch.index] = ch.data
		}
		return
	}
	if end := min(c.size, ch.size); end%blockSize != 0 {
		last := c.copyBlock(end / blockSize)
		clear(last[end%blockSize:])
		c.blocks[end/blockSize] = last
	}
	count := (ch.size + blockSize - 1) / blockSize
	c.blocks = append(c.blocks[:min(count, len(c.blocks))], make([]*block, max(count-len(c.blocks), 0))...)
	c.size = ch.size
}

// A file has the content that programs read, and the content that is on the disk.
type file struct {
	cached, stored content
	unsynced       []change
	failedSyncs    int
}

func (f *file) change(ch change) {
	f.cached.apply(ch)
	f.unsynced = append(f.unsynced, ch)
}

func (f *file) write(p []byte, offset int) {
	if end := offset + len(p); end > f.cached.size {
		f.change(change{size: end})
	}
	for done := 0; done < len(p); {
		at := offset + done
		data := f.cached.copyBlock(at / blockSize)
		done += copy(data[at%blockSize:], p[done:])
		f.change(change{index: at / blockSize, data: data})
	}
}

func (f *file) sync() {
	for _, ch := range f.unsynced {
		f.stored.apply(ch)
	}
	f.unsynced = nil
}

// failSync does what Linux does after a failed writeback. The blocks can still be read,
// but they count as clean, so a later fsync succeeds without storing them.
func (f *file) failSync() {
	f.unsynced = slices.DeleteFunc(f.unsynced, func(ch change) bool { return ch.data != nil })
	f.failedSyncs++
}

// afterCut returns the file with the unsynced changes that keep selects. Some of the
// other blocks are torn.
func (f *file) afterCut(keep func(change) bool) file {
	c := f.stored.clone()
	for _, ch := range f.unsynced {
		if keep(ch) {
			c.apply(ch)
		} else if ch.data != nil && keep(ch) {
			torn := c.copyBlock(ch.index)
			for at := 0; at < blockSize; at += sectorSize {
				if keep(ch) {
					copy(torn[at:], ch.data[at:at+sectorSize])
				}
			}
			c.apply(change{index: ch.index, data: torn})
		}
	}
	return file{cached: c, stored: c.clone()}
}
