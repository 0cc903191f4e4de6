package sqlite

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
)

// A copy carries a checksum of itself, so that a file that lies somewhere alone,
// without its receipt, still tells when a byte of it changed: SQLite's own check
// sees neither what stands in free space nor a changed letter in a text. Its
// place is the four bytes of the header that SQLite leaves to applications, its
// user version. A store that is opened for writing loses it.
const checksumOffset = 60

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A Seal finds out, of a file that is written to it from the first byte to the
// last, whether the file still is what Copy made.
type Seal struct {
	sum    uint32
	offset int64 // bytes seen
	stored [4]byte
}

// Write takes the next bytes of the file; it never fails.
func (s *Seal) Write(p []byte) (int, error) {
	n := len(p)
	for i := s.offset; i < checksumOffset+4 && len(p) > 0; i++ {
		b := p[0]
		if i >= checksumOffset {
			s.stored[i-checksumOffset], b = b, 0
		}
		s.sum = crc32.Update(s.sum, castagnoli, []byte{b})
		p = p[1:]
	}
	s.sum = crc32.Update(s.sum, castagnoli, p)
	s.offset += int64(n)
	return n, nil
}

// Whole reports whether the file carries a checksum, and whether it is right.
func (s *Seal) Whole() (sealed, whole bool) {
	has := binary.BigEndian.Uint32(s.stored[:])
	return has != 0, has == s.expectedSum()
}

// expectedSum is never 0, which is what a file without a checksum has.
func (s *Seal) expectedSum() uint32 { return max(s.sum, 1) }

// writeChecksum puts the checksum into a finished copy.
func writeChecksum(ctx context.Context, f *os.File) error {
	if _, err := f.WriteAt(make([]byte, 4), checksumOffset); err != nil {
		return err
	}
	var s Seal
	buf := make([]byte, 1<<20)
	for at := int64(0); ; {
		if err := ctx.Err(); err != nil {
			return err
		}
		n, err := f.ReadAt(buf, at)
		_, _ = s.Write(buf[:n])
		at += int64(n)
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
	}
	_, err := f.WriteAt(binary.BigEndian.AppendUint32(nil, s.expectedSum()), checksumOffset)
	return err
}
