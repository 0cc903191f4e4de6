package file

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const crashChild = "MBX_CRASH_CHILD" // the path of the outbox

func TestMain(m *testing.M) {
	testkit.ChildMain(crashChild, workForEver)
	os.Exit(m.Run())
}

var org = uuid.MustParse("0c6f7a52-9f0e-4a51-8f2e-6f1d3f0a9b11")

func event(n int) evidence.Event {
	return evidence.Event{
		ID: uuid.New(), OrgID: org, Aggregate: "run/1", AggregateSeq: int64(n) + 1, Type: "run.committed", Class: evidence.Metadata,
		Payload: fmt.Appendf(nil, `{"n":%d,"text":"%s"}`, n, strings.Repeat("x", n%7*1000)), Fence: evidence.Fence{Resource: evidence.Session, ID: "s", Version: 1},
	}
}

// workForEver puts, claims and finishes events until it is killed. It prints a line for an
// event only after the call has returned nil.
func workForEver(path string) error {
	ctx := context.Background()
	o, err := Open(ctx, path)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	report := func(word string, id uuid.UUID) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Println(word, id, ".")
	}
	failed := make(chan error)
	go func() {
		for i := 0; ; i++ {
			events := []evidence.Event{event(2 * i), event(2*i + 1)}
			if _, err := o.Put(ctx, events); err != nil {
				failed <- err
				return
			}
			for _, e := range events {
				report("put", e.ID)
			}
		}
	}()
	go func() {
		for i := 0; ; i++ {
			rows, err := o.Claim(ctx, 3, time.Now())
			if err != nil {
				failed <- err
				return
			}
			var outcomes []evidence.Outcome
			for _, r := range rows {
				report("claim", r.Event.ID)
				outcomes = append(outcomes, evidence.Outcome{ID: r.ID, Attempts: r.Attempts, ClaimedAt: r.ClaimedAt, State: evidence.Delivered})
			}
			if done, err := o.Finish(ctx, outcomes); err != nil || done != len(rows) {
				failed <- fmt.Errorf("finish %d: %d, %w", len(rows), done, err)
				return
			}
			for _, r := range rows {
				report("deliver", r.Event.ID)
			}
		}
	}()
	return <-failed
}

// Two processes share one file and are killed repeatedly. No change that either reported as
// successful may be lost. MBX_TORTURE_ROUNDS sets the number of rounds.
//
//test:crash
func TestCrashKill(t *testing.T) {
	t.Parallel()
	rounds := 3
	if n, err := strconv.Atoi(os.Getenv("MBX_TORTURE_ROUNDS")); err == nil && n > 0 {
		rounds = n
	}
	path := filepath.Join(t.TempDir(), "evidence.db")
	reported := map[string]string{} // the furthest step reported, by event ID
	for round := range rounds {
		var mu sync.Mutex
		var both sync.WaitGroup
		for range 2 {
			child, stopAt := testkit.StartChild(t, testkit.Command(crashChild+"="+path)), 1+rand.IntN(300)
			both.Go(func() {
				lines := child.KillAfter(stopAt)
				mu.Lock()
				defer mu.Unlock()
				for _, line := range lines {
					f := strings.Fields(line)
					if len(f) != 3 { // the kill truncated this line
						continue
					}
					if rank[f[0]] > rank[reported[f[1]]] {
						reported[f[1]] = f[0]
					}
				}
			})
		}
		both.Wait()
		verifyCrashed(t, path, reported)
		if t.Failed() {
			t.Fatalf("round %d of %d", round+1, rounds)
		}
	}
	t.Logf("%d rounds, %d events", rounds, len(reported))
}

// rank orders an event's steps, which the two processes may report out of order.
var rank = map[string]int{"put": 1, "claim": 2, "deliver": 3}

// verifyCrashed checks that each event has reached at least its reported step, and that the
// file is consistent.
func verifyCrashed(t *testing.T, path string, reported map[string]string) {
	t.Helper()
	ctx := t.Context()
	o, err := Open(ctx, path)
	if err != nil {
		t.Fatalf("open after the kill: %v", err)
	}
	defer o.Close()
	states := map[string]string{"pending": "put", "in_flight": "claim", "delivered": "deliver"}
	for id, word := range reported {
		event := uuid.MustParse(id)
		var state string
		if err := o.db.QueryRowContext(ctx, "SELECT state FROM outbox JOIN payloads USING (id) WHERE event_id = ?", event[:]).Scan(&state); err != nil || rank[states[state]] < rank[word] {
			t.Errorf("event %s: got %q, %v; want it as it was when %q was answered, or further", id, state, err, word)
		}
	}
	full, err := countAll(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	counts, err := o.Counts(ctx)
	for s, n := range counts.ByState {
		if n != full[s] || err != nil {
			t.Errorf("counts: got %d %s, %v; want %d, which are there", n, s, err, full[s])
		}
	}
	var check string
	if err := o.db.QueryRowContext(ctx, "PRAGMA integrity_check").Scan(&check); err != nil || check != "ok" {
		t.Errorf("integrity: got %q, %v; want ok", check, err)
	}
}
