package backuptest

import (
	"bytes"
	"encoding/binary"
)

// The window descriptors of a zstd frame, for 1 MiB and 2 GiB.
const (
	SmallWindow = 10 << 3
	HugeWindow  = 21 << 3
)

// EndlessFrame returns 8 MiB of a zstd frame that expands to start and 256 GiB of zeros. It
// declares the given size, or none if that is 0.
func EndlessFrame(start []byte, declared uint64, window byte) []byte {
	const raw, repeated, eightByteSize = 0, 1, 3 << 6
	blockHeader := func(kind, size uint32) []byte { return binary.LittleEndian.AppendUint32(nil, size<<3|kind<<1)[:3] }
	frame := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, window}
	if declared > 0 {
		frame[4] = eightByteSize
		frame = binary.LittleEndian.AppendUint64(frame, declared)
	}
	frame = append(append(frame, blockHeader(raw, uint32(len(start)))...), start...)
	return append(frame, bytes.Repeat(append(blockHeader(repeated, 128<<10), 0), 2<<20)...)
}

// WithSize returns the start of an SQLite file, with a header that gives the file this size.
func WithSize(start []byte, size uint64) []byte {
	start = bytes.Clone(start)
	binary.BigEndian.PutUint32(start[28:], uint32(size/uint64(binary.BigEndian.Uint16(start[16:]))))
	return start
}
