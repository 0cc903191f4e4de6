package sqlite

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
)

// checksumOffset is the position of a copy's checksum: the four header bytes of SQLite's
// user_version. The checksum detects a changed byte even without the backup's manifest.
// SQLite's own check misses changes in free space and in text values. Opening a store for
// writing clears the checksum.
const checksumOffset = 60

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A Seal verifies the checksum that Copy stored in a file. Write the whole file to it in
// order, then call Whole.
type Seal struct {
	sum    uint32
	offset int64 // bytes seen
	stored [4]byte
}

// Write adds the next bytes of the file to the checksum. It never fails.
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

// Whole reports whether the file has a checksum, and whether it matches.
func (s *Seal) Whole() (sealed, whole bool) {
	has := binary.BigEndian.Uint32(s.stored[:])
	return has != 0, has == s.expectedSum()
}

// expectedSum never returns 0, because 0 marks a file without a checksum.
func (s *Seal) expectedSum() uint32 { return max(s.sum, 1) }

// writeChecksum stores the checksum in a finished copy.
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
