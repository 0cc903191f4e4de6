package sqlite

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The load is that of the benchmark: 16 senders push to a queue each, and half of them
// share a commit. Run with -v to see the pages by table and index.
func TestPagesAndStatementsPerCommit(t *testing.T) {
	t.Parallel()
	const queues, depth, group, commits = 16, 250, 8, 30
	const maxPages, maxStatements = 26, 38
	f := &injector{}
	o := testOptions(t.TempDir())
	o.fault = f.hook
	o.Free = func(string) (int64, int64, error) { return 1 << 30, 1 << 30, nil } // for a WAL of full length
	s := openWithoutWriter(t, o)
	pushed := 0
	commit := func(pushes int) {
		var calls []func(store.Tx) error
		for range pushes {
			pushed++
			it := storetest.Mail(key(fmt.Sprint("t", pushed%queues)), key(fmt.Sprint("s", pushed%queues)), "", 2037)
			it.AcceptedAt = it.AcceptedAt.Add(time.Duration(pushed) * time.Millisecond)
			it.ID = wire.NewID(it.AcceptedAt)
			it.ExpiresAt = it.AcceptedAt.Add(time.Hour)
			calls = append(calls, func(tx store.Tx) error {
				if _, err := tx.Dedup(it.Sender, it.ID, it.Target); !errors.Is(err, store.ErrNotFound) {
					return fmt.Errorf("dedup of a new item: %v", err)
				}
				_, err := tx.Insert(it)
				return err
			})
		}
		if err := errors.Join(s.serveAll(calls...)...); err != nil {
			t.Fatal(err)
		}
	}
	for range depth {
		commit(queues)
	}
	if err := s.writer.conn.Drain("PRAGMA wal_checkpoint(TRUNCATE)", "PRAGMA wal_autocheckpoint = 0"); err != nil {
		t.Fatal(err)
	}
	f.arm(-1, false, "")
	for range commits {
		commit(group)
	}
	if n := len(f.record); n > commits*maxStatements {
		t.Errorf("got %.1f statements per commit; want at most %d", float64(n)/commits, maxStatements)
	}
	total := 0.0
	for name, frames := range framesByTable(t, s) {
		t.Logf("%5.2f %s", frames/commits, name)
		total += frames / commits
	}
	if total < group || total > maxPages {
		t.Errorf("got %.1f pages per commit; want %d to %v", total, group, maxPages)
	}
}

// framesByTable counts the frames in the WAL by the table or index that owns their page.
func framesByTable(t *testing.T, s *Store) map[string]float64 {
	t.Helper()
	owners := map[int64]string{}
	if err := s.writer.conn.Query(func(r tables.Row) error { owners[r.Int(0)] = r.Text(1); return nil }, "SELECT pageno, name FROM dbstat"); err != nil {
		t.Fatal(err)
	}
	wal, err := os.ReadFile(s.path + "-wal")
	if err != nil {
		t.Fatal(err)
	}
	const walHeader, frameHeader = 32, 24
	frames := map[string]float64{}
	for at := walHeader; at < len(wal); at += frameHeader + dbfile.PageSize {
		name, ok := owners[int64(binary.BigEndian.Uint32(wal[at:]))]
		if !ok {
			name = "pointer map"
		}
		frames[name]++
	}
	return frames
}
