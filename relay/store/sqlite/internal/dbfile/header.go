package dbfile

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/owner"
)

// ApplicationID stands in the header of every store of ours: "MBXR".
const ApplicationID = 0x4d425852

// CheckHeader refuses what is not a database, or is another program's, by
// the header alone: to open it for writing would turn it to a write-ahead log.
// A header without our id may still be ours: that of a store whose first
// commit stands in its log only. migrate looks at what SQLite sees.
func CheckHeader(path string) error {
	_, err := readHeader(path)
	return err
}

// readHeader returns the header of a file that passes refuseForeign. It is zero for an empty file.
func readHeader(path string) (h [100]byte, err error) {
	f, err := os.Open(path) // the lock is ours and no connection is open yet
	if err != nil {
		return h, owner.Explain(err)
	}
	defer f.Close()
	n, err := io.ReadFull(f, h[:])
	switch {
	case err == io.EOF: // empty: a store that never began
		return h, nil
	case err != nil && err != io.ErrUnexpectedEOF:
		return h, err
	case n < len(h) || string(h[:16]) != "SQLite format 3\x00":
		return h, fmt.Errorf("%s: %w: not an SQLite database", path, ErrNotAStore)
	}
	cookie, id := binary.BigEndian.Uint32(h[40:]), binary.BigEndian.Uint32(h[68:])
	if id != ApplicationID && (id != 0 || cookie != 0) {
		return h, fmt.Errorf("%s: %w: it is another program's database", path, ErrNotAStore)
	}
	return h, nil
}

// CheckFormat is like readHeader, but also refuses a file format that this SQLite does
// not know. SQLite would report such a file as read-only.
func CheckFormat(path string) (h [100]byte, err error) {
	h, err = readHeader(path)
	if err == nil && (h[18] > 2 || h[19] > 2 || h[47] > 4) { // write, read and schema format
		return h, fmt.Errorf("%s: %w: its header has an unknown file format", path, tables.ErrDamaged)
	}
	return h, err
}

// refuseCut is like refuseFormat, but also refuses a file that is shorter than its header says.
func refuseCut(path string, size int64) error {
	h, err := CheckFormat(path)
	if err != nil {
		return err
	}
	page := int64(binary.BigEndian.Uint16(h[16:]))
	if page == 1 {
		page = 1 << 16
	}
	if want := page * int64(binary.BigEndian.Uint32(h[28:])); size < want {
		return fmt.Errorf("%s: %w: it is truncated to %d of %d bytes", path, ErrNotAStore, size, want)
	}
	return nil
}

// ClearChecksum takes the checksum out of a store that is about to change.
func ClearChecksum(c *tables.Conn) error {
	v, err := ReadPragma(tables.Reader{Conn: c}, "user_version")
	if err != nil || v == 0 {
		return err
	}
	return c.Run("PRAGMA user_version = 0")
}
