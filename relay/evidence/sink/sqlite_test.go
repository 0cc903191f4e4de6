package sink_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func openSQLite(t testing.TB, path string) *sink.SQLite {
	t.Helper()
	s, err := sink.OpenSQLite(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// Concurrent calls of OpenSQLite on a new file all succeed.
func TestManyOpenANewSQLite(t *testing.T) {
	for range 5 {
		path := filepath.Join(t.TempDir(), "evidence.db")
		var all sync.WaitGroup
		for n := range 8 {
			all.Go(func() {
				s, err := sink.OpenSQLite(t.Context(), path)
				if err != nil {
					t.Errorf("open: %v", err)
					return
				}
				if _, err := s.Write(t.Context(), []evidence.Event{event(t, n+1, fmt.Sprint("about-", n))}); err != nil {
					t.Errorf("write: %v", err)
				}
				if err := s.Close(); err != nil {
					t.Errorf("close: %v", err)
				}
			})
		}
		all.Wait()
		if got := len(query(t, openSQLite(t, path), sink.Filter{}, 100)); got != 8 {
			t.Errorf("got %d events; want 8", got)
		}
	}
}

func query(t *testing.T, s *sink.SQLite, f sink.Filter, n int) []sink.Projected {
	t.Helper()
	list, err := s.Query(t.Context(), f, n)
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestSQLiteTombstones(t *testing.T) {
	s := openSQLite(t, filepath.Join(t.TempDir(), "evidence.db"))
	testBury(t, s, func() string { return shownSQLite(t, s) })
}

func shownSQLite(t *testing.T, s *sink.SQLite) string {
	t.Helper()
	var events []evidence.Event
	for _, p := range query(t, s, sink.Filter{}, 1000) {
		events = append(events, p.Event)
	}
	return shown(events)
}

// Query returns the matching events unchanged, newest first and in pages, also through a
// read-only connection.
func TestSQLiteQuery(t *testing.T) {
	path := filepath.Join(t.TempDir(), "evidence.db")
	if _, err := sink.ReadSQLite(t.Context(), path); !errors.Is(err, sink.ErrNoSink) {
		t.Errorf("got %v; want %v", err, sink.ErrNoSink)
	}
	s := openSQLite(t, path)
	var all []evidence.Event
	for n := 1; n <= 6; n++ {
		e := event(t, n, fmt.Sprint("s-", n%2))
		e.At = e.At.Add(time.Duration(n) * time.Hour)
		e.Type = []string{"run.committed", "relay.acked", "relay.revoked"}[n%3]
		all = append(all, checked(t, e))
	}
	write(t, s, all...)
	write(t, s, all...)
	r, err := sink.ReadSQLite(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	noon := all[0].At.Add(90 * time.Minute) // between the second and the third event
	tests := []struct {
		name   string
		filter sink.Filter
		n      int
		want   []int64
	}{
		{"all", sink.Filter{}, 10, []int64{6, 5, 4, 3, 2, 1}},
		{"a page", sink.Filter{}, 2, []int64{6, 5}},
		{"the next", sink.Filter{Before: 5}, 2, []int64{4, 3}},
		{"a type", sink.Filter{Type: "run.committed"}, 10, []int64{6, 3}},
		{"a family of types", sink.Filter{Type: "relay."}, 10, []int64{5, 4, 2, 1}},
		{"a pattern is none", sink.Filter{Type: "r*"}, 10, nil},
		{"a session", sink.Filter{Session: "s-1"}, 10, []int64{5, 3, 1}},
		{"an aggregate", sink.Filter{Aggregate: "run-8"}, 10, nil},
		{"an organization", sink.Filter{Org: org}, 1, []int64{6}},
		{"another one", sink.Filter{Org: uuid.New()}, 10, nil},
		{"a time", sink.Filter{Since: noon, Until: noon.Add(2 * time.Hour)}, 10, []int64{4, 3}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var got []int64
			for _, p := range query(t, r, tt.filter, tt.n) {
				got = append(got, p.AggregateSeq)
				if a, b := fmt.Sprintf("%+v", p.Event), fmt.Sprintf("%+v", all[p.AggregateSeq-1]); a != b {
					t.Errorf("got %s; want %s", a, b)
				}
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("got %v; want %v", got, tt.want)
			}
		})
	}
	if _, err := r.Write(t.Context(), all); err == nil {
		t.Error("a sink that is read took events")
	}
}

// A sink in the outbox's file checks fences in the transaction that writes the events. A
// tombstone removes a session's events permanently.
func TestFencedSQLite(t *testing.T) {
	ctx := t.Context()
	path := filepath.Join(t.TempDir(), "evidence.db")
	for _, order := range []string{"outbox first", "sink first"} {
		t.Run(order, func(t *testing.T) {
			path := path + order
			if order == "sink first" {
				openSQLite(t, path).Close()
			}
			box, err := file.Open(ctx, path)
			if err != nil {
				t.Fatal(err)
			}
			defer box.Close()
			s := openSQLite(t, path)
			for _, session := range []string{"alive", "gone", "renewed"} {
				testkit.NoError(t, box.Touch(ctx, org, session, 1))
			}
			testkit.NoError(t, box.Touch(ctx, org, "renewed", 2))
			put := func(events ...evidence.Event) {
				t.Helper()
				if _, err := box.Put(ctx, events); err != nil {
					t.Fatal(err)
				}
			}
			r := evidence.New(evidence.Options{Outbox: box, Sink: s.Fenced(file.FenceIn)})
			put(event(t, 1, "alive"), event(t, 1, "gone"), event(t, 1, "renewed"), event(t, 1, "nobody"))
			b, err := r.Once(ctx)
			if want := (evidence.Batch{Claimed: 4, Delivered: 2, Poisoned: 2}); err != nil || b != want {
				t.Errorf("got %+v, %v; want %+v", b, err, want)
			}
			if got, want := shownSQLite(t, s), "alive\t1\t1\ngone\t1\t1"; got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
			testkit.NoError(t, box.Touch(ctx, org, "gone", 2))
			later := event(t, 3, "gone")
			later.Fence.Version = 2
			put(later)
			if _, err := r.Once(ctx); err != nil {
				t.Fatal(err)
			}
			if got, want := shownSQLite(t, s), "alive\t1\t1\ngone\t1\t1\ngone\t2\t3"; got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
			testkit.NoError(t, box.Tombstone(ctx, org, "gone")) // covers every version
			put(event(t, 2, "gone"), event(t, 2, "alive"))
			if _, err := r.Once(ctx); err != nil {
				t.Fatal(err)
			}
			if got, want := shownSQLite(t, s), "alive\t1\t1\nalive\t1\t2"; got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
		})
	}
}

// A tombstoned session's events are deleted in batches. A failed batch leaves the events
// hidden, keeps earlier progress and delays no other event, and the next call continues.
func TestSQLiteDeletesTombstonedInBatches(t *testing.T) {
	const n = 3500
	for _, fenced := range []bool{false, true} {
		t.Run(fmt.Sprint("fenced ", fenced), func(t *testing.T) {
			ctx := t.Context()
			path := filepath.Join(t.TempDir(), "evidence.db")
			box, err := file.Open(ctx, path)
			testkit.NoError(t, err)
			defer box.Close()
			s := openSQLite(t, path)
			events := make([]evidence.Event, n)
			for i := range events {
				events[i] = event(t, i+1, "gone")
			}
			write(t, s, events...)
			other := event(t, 1, "gone")
			other.OrgID, other.ID = uuid.New(), uuid.New()
			write(t, s, other)
			testkit.NoError(t, box.Touch(ctx, org, "alive", 1))
			testkit.NoError(t, box.Tombstone(ctx, org, "gone"))
			bury := func() error {
				if !fenced {
					return s.Bury(ctx, events[:2])
				}
				_, _, err := s.Fenced(file.FenceIn).WriteFenced(ctx, []evidence.Event{event(t, 1, "alive"), events[0]})
				return err
			}
			left := func() (left int) {
				t.Helper()
				db, err := sql.Open("sqlite", path)
				testkit.NoError(t, err)
				defer db.Close()
				testkit.NoError(t, db.QueryRow("SELECT count(*) FROM projected WHERE resource_id = 'gone'").Scan(&left))
				return left
			}
			want := "gone\t1\t1"
			if fenced {
				want = "alive\t1\t1\n" + want
			}
			execute(t, path, "CREATE TRIGGER stop BEFORE DELETE ON projected WHEN old.aggregate_seq = 2500 BEGIN SELECT RAISE(ROLLBACK, 'stop'); END")
			if err := bury(); (err == nil) != fenced {
				t.Errorf("got %v from a call that was stopped in between", err)
			}
			if got := left(); got >= n || got < n-2500 {
				t.Errorf("got %d events left in the file; want those before the stop to be gone", got)
			}
			if got := shownSQLite(t, s); got != want {
				t.Errorf("got\n%s\nafter the stop; want\n%s", got, want)
			}
			execute(t, path, "DROP TRIGGER stop")
			testkit.NoError(t, bury())
			if got := left(); got != 1 {
				t.Errorf("got %d events left in the file; want the other organization's", got)
			}
			if got := shownSQLite(t, s); got != want {
				t.Errorf("got\n%s\nat the end; want\n%s", got, want)
			}
		})
	}
}

// A failed batch stores nothing, even if SQLite has rolled the transaction back itself.
func TestFencedSQLiteFails(t *testing.T) {
	ctx := t.Context()
	path := filepath.Join(t.TempDir(), "evidence.db")
	box, err := file.Open(ctx, path)
	testkit.NoError(t, err)
	defer box.Close()
	testkit.NoError(t, box.Touch(ctx, org, "alive", 1))
	testkit.NoError(t, box.Tombstone(ctx, org, "gone"))
	s := openSQLite(t, path).Fenced(file.FenceIn)
	for _, table := range []string{"buried", "projected"} {
		execute(t, path, "CREATE TRIGGER full BEFORE INSERT ON "+table+" BEGIN SELECT RAISE(ROLLBACK, 'full'); END")
		if _, _, err := s.WriteFenced(ctx, []evidence.Event{event(t, 1, "gone"), event(t, 1, "alive"), event(t, 2, "alive")}); err == nil {
			t.Errorf("%s: got nil; want an error", table)
		}
		if got := shownSQLite(t, s.SQLite); got != "" {
			t.Errorf("%s: got\n%s\nwant nothing", table, got)
		}
		execute(t, path, "DROP TRIGGER full")
	}
}

// Prune removes old events up to the limit, their space is reused, and tombstones remain.
func TestSQLitePrune(t *testing.T) {
	ctx := t.Context()
	path := filepath.Join(t.TempDir(), "evidence.db")
	s := openSQLite(t, path)
	now := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	s.Now = func() time.Time { return now }
	testkit.NoError(t, s.Bury(ctx, []evidence.Event{event(t, 1, "gone")}))
	const day, n = 24 * time.Hour, 300
	size := func() int64 {
		t.Helper()
		execute(t, path, "PRAGMA wal_checkpoint(truncate)")
		st, err := os.Stat(path)
		testkit.NoError(t, err)
		return st.Size()
	}
	var full, last int64
	for d := range 10 {
		events := make([]evidence.Event, n)
		for i := range events {
			events[i] = event(t, d*n+i+1, "s")
		}
		write(t, s, events...)
		if d < 3 {
			full = size()
		}
		for _, want := range []int{200, 100, 0} {
			if d < 3 { // no event is old enough yet
				want = 0
			}
			if got, err := s.Prune(ctx, now.Add(-2*day), 200); err != nil || got != want {
				t.Errorf("day %d: got %d, %v; want %d", d, got, err, want)
			}
		}
		list := query(t, s, sink.Filter{}, 1)
		if list[0].ID <= last {
			t.Errorf("day %d: the last event got the place %d; one before had %d", d, list[0].ID, last)
		}
		last = list[0].ID
		now = now.Add(day)
	}
	if got := len(query(t, s, sink.Filter{}, 10*n)); got != 3*n {
		t.Errorf("got %d events; want those of three days, %d", got, 3*n)
	}
	if got := size(); got > full*3/2 {
		t.Errorf("got %d bytes after ten days; want little more than the %d after three", got, full)
	}
	if _, err := s.Prune(ctx, now.Add(day), 10*n); err != nil {
		t.Fatal(err)
	}
	write(t, s, event(t, 1, "gone"), event(t, 1, "s"))
	if list := query(t, s, sink.Filter{}, 10); len(list) != 1 || list[0].Fence.ID != "s" || list[0].ID <= last {
		t.Errorf("got %+v; want one event, of the session that was not deleted, behind all others", list)
	}
}

// Pruned, tombstoned and discarded events leave no readable trace in the files.
func TestSQLiteErasesDeletedEvents(t *testing.T) {
	for name, sinkFile := range map[string]string{"one file": "outbox.db", "two files": "sink.db"} {
		t.Run(name, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			box, err := file.Open(ctx, filepath.Join(dir, "outbox.db"))
			testkit.NoError(t, err)
			s := openSQLite(t, filepath.Join(dir, sinkFile))
			now := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
			box.Now, s.Now = func() time.Time { return now }, func() time.Time { return now }
			r := evidence.New(evidence.Options{Outbox: box, Sink: s, BatchSize: 100, Now: box.Now})
			project := func(session string, class evidence.Class) {
				t.Helper()
				testkit.NoError(t, box.Touch(ctx, org, session, 1))
				events := make([]evidence.Event, 50)
				for i := range events {
					e := event(t, i+1, session)
					e.Payload, e.Class = fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("about-"+session+" ", 1+i*i)), class // up to several pages
					events[i] = checked(t, e)
				}
				_, err := box.Put(ctx, events)
				testkit.NoError(t, err)
				if b, err := r.Once(ctx); err != nil || b.Delivered+b.Poisoned != len(events) {
					t.Fatalf("got %+v, %v; want all %d at their end", b, err, len(events))
				}
			}
			project("pruned", evidence.Metadata)
			now = now.Add(time.Hour)
			project("buried", evidence.Metadata)
			project("discarded", evidence.Redacted)
			testkit.NoError(t, s.Bury(ctx, []evidence.Event{event(t, 1, "buried")}))
			_, err = s.Prune(ctx, now, 1000)
			testkit.NoError(t, err)
			_, err = box.Prune(ctx, now.Add(time.Hour), 1000)
			testkit.NoError(t, err)
			poison, err := box.Poisoned(ctx, 0, 1000)
			testkit.NoError(t, err)
			for _, row := range poison {
				testkit.NoError(t, box.Discard(ctx, row.ID))
			}
			project("kept", evidence.Metadata)
			testkit.NoError(t, errors.Join(s.Close(), box.Close())) // closing checkpoints the WAL
			for _, name := range []string{"outbox.db", sinkFile} {
				b, err := os.ReadFile(filepath.Join(dir, name))
				testkit.NoError(t, err)
				for _, deleted := range []string{"pruned", "buried", "discarded"} {
					if n := bytes.Count(b, []byte("about-"+deleted)); n > 0 {
						t.Errorf("%s: got %d words of what was %s; want none", name, n, deleted)
					}
				}
				if !bytes.Contains(b, []byte("about-kept")) {
					t.Errorf("%s has nothing of what was kept", name)
				}
			}
		})
	}
}

// BenchmarkProjection projects 100,000 events from the file outbox to each local sink, at
// the largest batch size.
func BenchmarkProjection(b *testing.B) {
	const n = 100_000
	ctx := context.Background()
	sinks := []struct {
		name string
		open func(b *testing.B, dir string) evidence.Sink
	}{
		{"sqlite in the outbox's file", func(b *testing.B, dir string) evidence.Sink {
			return openSQLite(b, filepath.Join(dir, "outbox.db")).Fenced(file.FenceIn)
		}},
		{"sqlite", func(b *testing.B, dir string) evidence.Sink { return openSQLite(b, filepath.Join(dir, "sink.db")) }},
		{"jsonl", func(b *testing.B, dir string) evidence.Sink {
			s, err := sink.OpenJSONL(filepath.Join(dir, "evidence.jsonl"), sink.JSONLSize)
			testkit.NoError(b, err)
			b.Cleanup(func() { s.Close() })
			return s
		}},
	}
	for _, tt := range sinks {
		b.Run(tt.name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				dir := b.TempDir()
				box, err := file.Open(ctx, filepath.Join(dir, "outbox.db"))
				testkit.NoError(b, err)
				for s := range 100 {
					testkit.NoError(b, box.Touch(ctx, org, fmt.Sprint("s-", s), 1))
				}
				for i := 0; i < n; i += 1000 {
					events := make([]evidence.Event, 1000)
					for j := range events {
						events[j] = event(b, i+j, fmt.Sprint("s-", (i+j)%100))
					}
					_, err := box.Put(ctx, events)
					testkit.NoError(b, err)
				}
				r := evidence.New(evidence.Options{Outbox: box, Sink: tt.open(b, dir), BatchSize: evidence.BatchSizes.Most})
				b.StartTimer()
				for delivered := 0; delivered < n; {
					batch, err := r.Once(ctx)
					if err != nil || batch.Delivered == 0 {
						b.Fatalf("got %+v, %v", batch, err)
					}
					delivered += batch.Delivered
				}
				b.StopTimer()
				testkit.NoError(b, box.Close())
				b.StartTimer()
			}
			b.ReportMetric(float64(n*b.N)/b.Elapsed().Seconds(), "events/s")
		})
	}
}
