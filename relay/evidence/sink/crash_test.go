package sink_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const crashChild = "MBX_CRASH_CHILD" // folder|sink|step to stop at|number of batches before it

func TestMain(m *testing.M) {
	testkit.ChildMain(crashChild, func(v string) error { return projectUntil(strings.Split(v, "|")) })
	testkit.ChildMain(lockChild, printLockState)
	os.Exit(m.Run())
}

// crashSinks opens each local sink.
var crashSinks = map[string]func(ctx context.Context, dir string) (evidence.Sink, error){
	"fenced": func(ctx context.Context, dir string) (evidence.Sink, error) {
		s, err := sink.OpenSQLite(ctx, filepath.Join(dir, "outbox.db"))
		if err != nil {
			return nil, err
		}
		return s.Fenced(file.FenceIn), nil
	},
	"sqlite": func(ctx context.Context, dir string) (evidence.Sink, error) {
		return sink.OpenSQLite(ctx, filepath.Join(dir, "sink.db"))
	},
	"jsonl": func(_ context.Context, dir string) (evidence.Sink, error) {
		return sink.OpenJSONL(filepath.Join(dir, "evidence.jsonl"), sink.JSONLSize)
	},
}

// openCrashSink opens one of crashSinks, or ClickHouse if name is a DSN.
func openCrashSink(ctx context.Context, dir, name string) (evidence.Sink, error) {
	if open, ok := crashSinks[name]; ok {
		return open(ctx, dir)
	}
	return sink.NewClickHouse(name)
}

// Steps of a batch at which a relay is killed.
const (
	claimed = "claimed" // the events are claimed but not written
	written = "written" // the sink has the events, but the outbox has not recorded that
	marked  = "marked"  // the outbox has recorded the delivery, but Finish has not returned
)

var crashSteps = []string{claimed, written, marked}

// stopped is an outbox that announces a chosen step and then waits to be killed.
type stopped struct {
	*file.Outbox
	at    string
	after int // the number of batches to complete first
}

func (s *stopped) reached(step string) {
	if step == s.at && s.after <= 0 {
		testkit.WaitForKill(step)
	}
}

func (s *stopped) Claim(ctx context.Context, n int, now time.Time) ([]evidence.Row, error) {
	rows, err := s.Outbox.Claim(ctx, n, now)
	if len(rows) > 0 {
		s.reached(claimed)
	}
	return rows, err
}

func (s *stopped) Finish(ctx context.Context, outcomes []evidence.Outcome) (int, error) {
	s.reached(written)
	done, err := s.Outbox.Finish(ctx, outcomes)
	s.reached(marked)
	s.after--
	return done, err
}

// projectUntil is the child process. It runs a relay until that reaches the chosen step.
func projectUntil(args []string) error {
	ctx := context.Background()
	dir, at := args[0], args[2]
	after, err := strconv.Atoi(args[3])
	if err != nil {
		return err
	}
	box, err := file.Open(ctx, filepath.Join(dir, "outbox.db"))
	if err != nil {
		return err
	}
	to, err := openCrashSink(ctx, dir, args[1])
	if err != nil {
		return err
	}
	// Recover the killed predecessor's claims at once.
	r := evidence.New(evidence.Options{Outbox: &stopped{box, at, after}, Sink: to, BatchSize: 7, RecoverAfter: time.Nanosecond, MaxAttempts: 100})
	for {
		if b, err := r.Once(ctx); err != nil || b.Claimed == 0 {
			return fmt.Errorf("got %+v, %w; want the step %s before the end", b, err, at)
		}
	}
}

// A relay is killed repeatedly between claiming, writing and recording. The sink ends up
// with each event once, except those of a deleted session. MBX_TORTURE_ROUNDS sets the
// number of rounds.
//
//test:crash
func TestCrashProjection(t *testing.T) {
	for name := range crashSinks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			testCrash(t, dir, name, func() []evidence.Event { return readAllEvents(t, dir, name) })
		})
	}
}

//test:slow crash
func TestCrashProjectionToClickHouse(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	testCrash(t, t.TempDir(), server.DSN("default"), func() []evidence.Event { return readView(t, server, "default") })
}

func testCrash(t *testing.T, dir, name string, shown func() []evidence.Event) {
	rounds := 2
	if n, err := strconv.Atoi(os.Getenv("MBX_TORTURE_ROUNDS")); err == nil && n > 0 {
		rounds = n
	}
	ctx := t.Context()
	box, err := file.Open(ctx, filepath.Join(dir, "outbox.db"))
	testkit.NoError(t, err)
	defer box.Close()
	testkit.NoError(t, box.Touch(ctx, org, "s", 1))
	n := 0
	put := func(session string, count int) {
		t.Helper()
		events := make([]evidence.Event, count)
		for i := range events {
			n++
			events[i] = event(t, n, session)
		}
		_, err := box.Put(ctx, events)
		testkit.NoError(t, err)
	}
	for round := range rounds {
		deleted := fmt.Sprint("gone-", round)
		testkit.NoError(t, box.Touch(ctx, org, deleted, 1))
		for i, step := range crashSteps {
			put("s", 20)
			put(deleted, 3)
			task := fmt.Sprintf("%s=%s|%s|%s|%d", crashChild, dir, name, step, (round+i)%3)
			testkit.StartChild(t, testkit.Command(task)).KillAt(step)
		}
		testkit.NoError(t, box.Tombstone(ctx, org, deleted))
		put(deleted, 1) // the sink learns of the deletion from this event
	}
	to, err := openCrashSink(ctx, dir, name)
	testkit.NoError(t, err)
	defer to.Close()
	r := evidence.New(evidence.Options{Outbox: box, Sink: to, RecoverAfter: time.Nanosecond, MaxAttempts: 100})
	for {
		b, err := r.Once(ctx)
		testkit.NoError(t, err)
		if b.Claimed == 0 {
			break
		}
	}
	c, err := box.Counts(ctx)
	testkit.NoError(t, err)
	if sum := c.ByState[evidence.Delivered] + c.ByState[evidence.Poison]; sum != int64(n) {
		t.Errorf("got %v; want all %d delivered or poison", c.ByState, n)
	}
	seen := map[int64]int{}
	for _, e := range shown() {
		if seen[e.AggregateSeq]++; e.Fence.ID != "s" || seen[e.AggregateSeq] > 1 {
			t.Errorf("event %d of %s is shown %d times", e.AggregateSeq, e.Fence.ID, seen[e.AggregateSeq])
		}
	}
	if want := 20 * len(crashSteps) * rounds; len(seen) != want {
		t.Errorf("got %d events at the sink; want %d", len(seen), want)
	}
}

// readAllEvents returns the events that a reader sees in a sink. It fails the test if a JSONL
// file repeats an event.
func readAllEvents(t *testing.T, dir, name string) (events []evidence.Event) {
	t.Helper()
	if name == "jsonl" {
		events, again := readJSONL(t, dir)
		if again > 0 {
			t.Errorf("%d lines repeat an event; want none", again)
		}
		return events
	}
	path := map[string]string{"fenced": "outbox.db", "sqlite": "sink.db"}[name]
	s, err := sink.ReadSQLite(t.Context(), filepath.Join(dir, path))
	testkit.NoError(t, err)
	defer s.Close()
	for _, p := range query(t, s, sink.Filter{}, 1_000_000) {
		events = append(events, p.Event)
	}
	return events
}
