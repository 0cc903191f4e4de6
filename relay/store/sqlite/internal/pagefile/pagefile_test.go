package pagefile

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

func FuzzPages(f *testing.F) {
	f.Add([]byte("\x0d\x00\x00\x00\x01\x00\x00\x00\x00\x0a\x03\x01\x02\x01\x07"))
	f.Add([]byte("\x02\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x02\x00\x0e\x00\x00\x00\x02\xff\x7f"))
	f.Add(slices.Repeat([]byte{5, 0xff}, 100))
	f.Fuzz(func(t *testing.T, page []byte) {
		path, b := filepath.Join(t.TempDir(), "relay.db"), make([]byte, 3*dbfile.PageSize)
		copy(b[100:], page)
		copy(b[dbfile.PageSize:], page)
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Read(t.Context(), path, func(p *File) error {
			p.Walk(2, func(Row) {})
			p.Roots()
			return nil
		}); err != nil {
			t.Error(err)
		}
	})
}
