package sqlite

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// emptyFileJournal returns the rollback journal of an empty database's first transaction.
func emptyFileJournal() []byte {
	journal := make([]byte, 512)
	copy(journal, "\xd9\xd5\x05\xf9\x20\xa1\x63\xd7")
	binary.BigEndian.PutUint32(journal[20:], 512) // the sector size
	binary.BigEndian.PutUint32(journal[24:], dbfile.PageSize)
	return journal
}

func TestOpenAfterATornFirstPage(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		size    int
		journal []byte
		want    error
	}{
		{"one page and its journal", dbfile.PageSize, emptyFileJournal(), nil},
		{"no journal", dbfile.PageSize, nil, store.ErrNotAStore},
		{"more than one page", 2 * dbfile.PageSize, emptyFileJournal(), store.ErrNotAStore},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := testOptions(t.TempDir())
			path := filepath.Join(o.Dir, FileName)
			if err := errors.Join(os.WriteFile(path, make([]byte, tt.size), 0o600), os.WriteFile(path+"-journal", tt.journal, 0o600)); err != nil {
				t.Fatal(err)
			}
			s, err := Open(t.Context(), o)
			if err == nil {
				if s.space.pageSize != dbfile.PageSize {
					t.Errorf("got page size %d; want %d", s.space.pageSize, dbfile.PageSize)
				}
				err = errors.Join(s.Check(t.Context()), s.Close())
			}
			if !errors.Is(err, tt.want) {
				t.Errorf("got %v; want %v", err, tt.want)
			}
		})
	}
}
