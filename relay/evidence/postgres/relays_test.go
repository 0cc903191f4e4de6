package postgres

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// counting is a sink that counts how often it receives each event.
type counting struct {
	mu   sync.Mutex
	seen map[uuid.UUID]int
	all  int           // the number of distinct events expected
	done chan struct{} // closed when all have arrived
}

func newCounting(all int) *counting {
	return &counting{seen: map[uuid.UUID]int{}, all: all, done: make(chan struct{})}
}

func (s *counting) Write(_ context.Context, events []evidence.Event) (map[int]error, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range events {
		if s.seen[e.ID]++; s.seen[e.ID] == 1 && len(s.seen) == s.all {
			close(s.done)
		}
	}
	return nil, nil
}

func (s *counting) Bury(context.Context, []evidence.Event) error {
	return errors.New("nothing was deleted")
}
func (s *counting) Ready(context.Context) error { return nil }
func (s *counting) Close() error                { return nil }

// relays runs n relays, each with its own connections, until stop is called.
func relays(t *testing.T, d database, n int, sink evidence.Sink) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range n {
		r := evidence.New(evidence.Options{Outbox: d.outbox(t), Sink: sink, PollInterval: 5 * time.Millisecond, ErrorBackoff: 5 * time.Millisecond,
			RecoverAfter: time.Minute, OperationTimeout: 20 * time.Second})
		all.Go(func() {
			if err := r.Run(ctx); err != nil {
				t.Errorf("run: %v", err)
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

func wait(t *testing.T, sink *counting) {
	t.Helper()
	select {
	case <-sink.done:
	case <-time.After(testkit.Timeout):
		sink.mu.Lock()
		defer sink.mu.Unlock()
		t.Fatalf("timed out: got %d events in the sink; want %d", len(sink.seen), sink.all)
	}
}

// Three concurrent relays deliver every event exactly once.
func TestThreeRelaysShareTheWork(t *testing.T) {
	t.Parallel()
	const n = 2000
	d := migrated(t)
	p := d.producer(t)
	if err := p.Touch(t.Context(), org, "s", 1); err != nil {
		t.Fatal(err)
	}
	sink := newCounting(n)
	stop := relays(t, d, 3, sink)
	for batch := range slices.Chunk(events(n), 250) {
		if _, err := p.Put(t.Context(), batch); err != nil {
			t.Fatal(err)
		}
	}
	wait(t, sink)
	stop()
	for id, times := range sink.seen {
		if times != 1 {
			t.Errorf("event %s: got it %d times; want it once", id, times)
		}
	}
	if full, err := d.countAll(t.Context()); err != nil || !maps.Equal(full, map[evidence.State]int64{evidence.Delivered: n}) {
		t.Errorf("outbox: got %v, %v; want %d delivered", full, err, n)
	}
}

// The server is killed twice under load. Every acknowledged event reaches the sink, and
// interrupted claims are recovered.
//
//test:slow crash
func TestCrashOfTheServer(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	t.Parallel()
	const n = 300
	s := postgrestest.Start(t)
	name, dsn := s.Database(t)
	if _, err := Migrate(t.Context(), dsn); err != nil {
		t.Fatal(err)
	}
	d := database{s, name, dsn}
	p := d.producer(t)
	if err := p.Touch(t.Context(), org, "s", 1); err != nil {
		t.Fatal(err)
	}
	sink := newCounting(n)
	stop := relays(t, d, 2, sink)
	for i, e := range events(n) {
		if i == n/3 || i == 2*n/3 {
			s.Kill(t)
		}
		for { // retry after an unknown outcome; the event ID prevents duplicates
			if _, err := p.Put(t.Context(), []evidence.Event{e}); err == nil {
				break
			}
			if err := s.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	// Recover the claims that the kills interrupted.
	o := d.outbox(t)
	for found := false; !found; {
		if _, err := o.Recover(t.Context(), time.Now().Add(-time.Second), time.Now()); err != nil {
			t.Fatal(err)
		}
		select {
		case <-sink.done:
			found = true
		case <-time.After(50 * time.Millisecond):
		case <-t.Context().Done():
			t.Fatal("the sink lacks events")
		}
	}
	stop()
	if full, err := d.countAll(t.Context()); err != nil || full[evidence.Delivered]+full[evidence.InFlight]+full[evidence.Pending]+full[evidence.Failed] != n {
		t.Errorf("outbox: got %v, %v; want %d events, none of them poison", full, err, n)
	}
}

// Every relay and operator function uses an index, even before the table has statistics.
func TestCallsScanNothing(t *testing.T) {
	t.Parallel()
	d := migrated(t)
	if _, err := d.producer(t).Put(t.Context(), events(300)); err != nil {
		t.Fatal(err)
	}
	conn := d.connect(t, d.admin)
	// Only this transaction's scans count: other sessions, even of an earlier test, report theirs late.
	scans := func(statement string) int {
		t.Helper()
		const count = "SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relid = 'evidence.outbox'::regclass"
		var before, after int
		if err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
			if err := tx.QueryRow(t.Context(), count).Scan(&before); err != nil {
				return err
			}
			if _, err := tx.Exec(t.Context(), statement); err != nil {
				return err
			}
			return tx.QueryRow(t.Context(), count).Scan(&after)
		}); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		return after - before
	}
	for _, call := range []string{
		"claim(32, 'infinity')", "finish('{1,2,3}', '{1,1,1}', ARRAY[now(), now(), now()], '{delivered,failed,poison}', ARRAY[now(), now(), now()], '{a,b,c}', now())", "recover('infinity', now())",
		"counts()", "poisoned(99999, 10)", "requeue(1, now())", "discard(1)", "prune('infinity', 10)", "replay('-infinity', now(), 10)",
	} {
		if n := scans("SELECT * FROM evidence." + call); n != 0 {
			t.Errorf("%s: got %d scans of the table; want none", call, n)
		}
	}
	if n := scans("SELECT count(*) FROM evidence.outbox WHERE reason <> 'x'"); n != 1 {
		t.Errorf("a scan: got %d counted; want 1, or this shows nothing", n)
	}
}
