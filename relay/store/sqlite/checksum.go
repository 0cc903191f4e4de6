package sqlite

import (
	"encoding/binary"
	"hash/crc32"
)

// checksumOffset is the position of a copy's checksum: the four header bytes of SQLite's
// user_version. The checksum detects a changed byte even without the backup's manifest.
// SQLite's own check misses changes in free space and in text values. Opening a store for
// writing clears the checksum.
const checksumOffset = 60

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A Checksum verifies the checksum that Copy stored in a file. Write the whole file to it in
// order, then call Verify.
type Checksum struct {
	sum    uint32
	offset int64 // bytes seen
	stored [4]byte
}

// Write adds the next bytes of the file to the checksum. It never fails.
func (c *Checksum) Write(p []byte) (int, error) {
	n := len(p)
	for i := c.offset; i < checksumOffset+4 && len(p) > 0; i++ {
		b := p[0]
		if i >= checksumOffset {
			c.stored[i-checksumOffset], b = b, 0
		}
		c.sum = crc32.Update(c.sum, castagnoli, []byte{b})
		p = p[1:]
	}
	c.sum = crc32.Update(c.sum, castagnoli, p)
	c.offset += int64(n)
	return n, nil
}

// Verify reports whether the file has a checksum, and whether it matches.
func (c *Checksum) Verify() (present, matches bool) {
	has := binary.BigEndian.Uint32(c.stored[:])
	return has != 0, has == c.expectedSum()
}

// expectedSum never returns 0, because 0 marks a file without a checksum.
func (c *Checksum) expectedSum() uint32 { return max(c.sum, 1) }

// encode returns the bytes to store at checksumOffset.
func (c *Checksum) encode() []byte { return binary.BigEndian.AppendUint32(nil, c.expectedSum()) }
