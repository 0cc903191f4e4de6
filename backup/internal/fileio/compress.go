package fileio

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// The content of a compressed backup is one zstd frame, inside any age encryption. Readers recognise
// it by zstdMagic. The frame declares the size of the SQLite file, so a reader can check for disk
// space before it writes anything. That size must equal the one in the SQLite header and the
// manifest's plain_bytes, and any further byte is damage.
const (
	zstdMagic = "\x28\xb5\x2f\xfd"
	// largestWindow bounds the memory of a reader. It is part of the stored format, so it must never shrink.
	largestWindow = 8 << 20
)

// Compress returns a writer that compresses exactly size bytes to w. It writes to w only
// during its own Write and Close.
func Compress(w io.Writer, size int64) (io.WriteCloser, error) {
	// Most of what remains is keys, hashes and signatures. A higher level or a larger window takes
	// twice the CPU time, and saves only 3 % of the store's size.
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<20))
	if err != nil {
		return nil, err
	}
	encoder.ResetContentSize(w, size)
	return encoder, nil
}

// Decompressed reads the SQLite file in a zstd frame. It never returns more than Size bytes.
type Decompressed struct {
	Size int64

	from *bufio.Reader
	left int64
}

// Decompress starts to read a frame that [Compress] wrote. It refuses one whose declared size
// differs from that in the SQLite header, before more than a block has been decompressed.
func Decompress(r io.Reader) (*Decompressed, error) {
	frame := bufio.NewReader(r)
	start, err := frame.Peek(zstd.HeaderMaxSize)
	if err != nil {
		return nil, err
	}
	var header zstd.Header
	if err := header.Decode(start); err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	if !header.HasFCS {
		return nil, errors.New("its zstd frame declares no size")
	}
	// With a concurrency of 1, the decoder starts no goroutine, and so needs no Close.
	decoder, err := zstd.NewReader(frame, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(false),
		zstd.WithDecoderMaxWindow(largestWindow), zstd.WithDecoderMaxMemory(largestWindow))
	if err != nil {
		return nil, err
	}
	d := &Decompressed{from: bufio.NewReader(decoder)}
	if start, err = d.from.Peek(sqlite.HeaderSize); err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	d.Size = sqlite.SizeInHeader([sqlite.HeaderSize]byte(start))
	if uint64(d.Size) != header.FrameContentSize {
		return nil, fmt.Errorf("its zstd frame declares %d bytes, but has no SQLite database of that size", header.FrameContentSize)
	}
	d.left = d.Size
	return d, nil
}

func (d *Decompressed) Read(p []byte) (int, error) {
	n, err := d.from.Read(p)
	if int64(n) > d.left { // the decoder goes on with any further frame
		return 0, fmt.Errorf("it expands beyond the %s that it declares", display.Size(d.Size))
	}
	d.left -= int64(n)
	if err != nil && err != io.EOF {
		return n, fmt.Errorf("decompress: %w", err)
	}
	return n, err
}
