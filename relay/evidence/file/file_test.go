package file

//test:package race

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/outboxtest"
)

func TestContract(t *testing.T) {
	t.Parallel()
	outboxtest.Run(t, func(t *testing.T, now func() time.Time) outboxtest.Subject {
		path := filepath.Join(t.TempDir(), "evidence.db")
		var o *Outbox
		return outboxtest.Subject{
			Open: func() (outboxtest.Outbox, outboxtest.Producers, error) {
				var err error
				if o, err = Open(context.Background(), path); err == nil {
					o.Now = now
				}
				return o, outboxtest.TouchProducers{Producer: o}, err
			},
			Count: func(ctx context.Context) (map[evidence.State]int64, error) { return countAll(ctx, o) },
			Spoil: func(ctx context.Context, event uuid.UUID) error {
				_, err := o.db.ExecContext(ctx, "DELETE FROM payloads WHERE id = (SELECT id FROM outbox WHERE event_id = ?)", event[:])
				return err
			},
		}
	})
}

// countAll counts the events in each state by scanning the table.
func countAll(ctx context.Context, o *Outbox) (map[evidence.State]int64, error) {
	rows, err := o.db.QueryContext(ctx, "SELECT state, count(*) FROM outbox GROUP BY state")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	full := map[evidence.State]int64{}
	for rows.Next() {
		var s evidence.State
		var n int64
		if err := rows.Scan(&s, &n); err != nil {
			return nil, err
		}
		full[s] = n
	}
	return full, rows.Err()
}

func open(t testing.TB, path string) *Outbox {
	t.Helper()
	o, err := Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := o.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return o
}

// Concurrent calls of Open on a new file all succeed, and all can write.
func TestManyOpenANewFile(t *testing.T) {
	t.Parallel()
	for range 5 {
		path := filepath.Join(t.TempDir(), "evidence.db")
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				o, err := Open(t.Context(), path)
				if err != nil {
					t.Errorf("open: %v", err)
					return
				}
				if _, err := o.Put(t.Context(), []evidence.Event{event(i)}); err != nil {
					t.Errorf("put: %v", err)
				}
				if err := o.Close(); err != nil {
					t.Errorf("close: %v", err)
				}
			})
		}
		all.Wait()
		if c, err := open(t, path).Counts(t.Context()); c.ByState[evidence.Pending] != 8 {
			t.Errorf("events: got %v, %v; want 8", c.ByState, err)
		}
	}
}

func TestFileIsPrivate(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "evidence.db")
	o := open(t, path)
	if _, err := o.Put(t.Context(), []evidence.Event{event(1)}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{path, path + "-wal", path + "-shm"} {
		if st, err := os.Stat(name); err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("%s: got %v, %v; want mode 0600", name, st, err)
		}
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), path); err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("open a file that others can read: got %v; want what to do about it", err)
	}
}

func TestOpenRejectsForeignFile(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, sql string
		raw       []byte
		want      error
	}{
		{"nothing in it", "", nil, nil},
		{"what the sink made", "CREATE TABLE projected (event_id BLOB PRIMARY KEY, at INTEGER); CREATE INDEX projected_at ON projected (at); CREATE TABLE buried (id TEXT)", nil, nil},
		{"another program's tables", "CREATE TABLE projected (id); CREATE TABLE notes (id)", nil, ErrForeign},
		{"another program's mark", "PRAGMA application_id = 7", nil, ErrForeign},
		{"a newer version's", "PRAGMA application_id = 0x4d425845; PRAGMA user_version = 2", nil, ErrNewer},
		{"no database", "", []byte(strings.Repeat("a text\n", 1000)), ErrForeign},
	} {
		path := filepath.Join(t.TempDir(), "evidence.db")
		if err := os.WriteFile(path, tt.raw, 0o600); err != nil {
			t.Fatal(err)
		}
		if tt.sql != "" {
			db, err := sql.Open("sqlite", path)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := db.Exec(tt.sql); err != nil {
				t.Fatal(err)
			}
			db.Close()
		}
		before, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		o, err := Open(t.Context(), path)
		if !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
		}
		if err == nil {
			o.Close()
			continue
		}
		if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
			t.Errorf("%s: the file was changed (%v); want it as it was", tt.name, err)
		}
	}
}

// Every frequent query uses an index and needs no sort.
func TestQueriesScanNothing(t *testing.T) {
	t.Parallel()
	o := open(t, filepath.Join(t.TempDir(), "evidence.db"))
	for query, want := range map[string]string{
		queryDue: "outbox_due (available_at<?)", queryPoison: "outbox_poison (id<?)", queryStale: "outbox_claimed (claimed_at<?)",
		queryAhead: "outbox_claimed (claimed_at>?)", queryPostponed: "outbox_due (available_at>?)",
		queryDelivered: "outbox_delivered (delivered_at<?)", queryReplay: "outbox_delivered (delivered_at>? AND delivered_at<?)", queryOldest: "outbox_oldest", queryClaimed: "outbox_claimed",
	} {
		rows, err := o.db.QueryContext(t.Context(), "EXPLAIN QUERY PLAN "+query, make([]any, strings.Count(query, "?"))...)
		if err != nil {
			t.Fatal(err)
		}
		var plan []string
		for rows.Next() {
			var a, b, c int
			var step string
			if err := rows.Scan(&a, &b, &c, &step); err != nil {
				t.Fatal(err)
			}
			plan = append(plan, step)
		}
		rows.Close()
		if all := strings.Join(plan, "\n"); !strings.Contains(all, want) || strings.Contains(all, "SCAN") || strings.Contains(all, "TEMP B-TREE") {
			t.Errorf("%s:\ngot %s\nwant it to use %s, and neither a scan nor a sort", query, all, want)
		}
	}
}
