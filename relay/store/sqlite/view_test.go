package sqlite

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

func TestViewsReuseTheLastReader(t *testing.T) {
	s := mustOpen(t, testOptions(t.TempDir()))
	used := map[*tables.Conn]bool{}
	for range readerConns {
		err := s.View(t.Context(), func(r store.Reader) error {
			used[r.(tables.Reader).Conn] = true
			size, err := dbfile.ReadPragma(r.(tables.Reader), "cache_size")
			if size != -4096 {
				t.Errorf("cache_size = %d, want -4096", size)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(used) != 1 {
		t.Errorf("consecutive views used %d connections, want 1", len(used))
	}
}
