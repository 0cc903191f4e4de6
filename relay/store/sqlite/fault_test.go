package sqlite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// openWithoutWriter opens a store and stops its writer, so that the test can form groups
// and serve them on its own goroutine.
func openWithoutWriter(t *testing.T, o Options) *Store {
	t.Helper()
	s, err := Open(context.Background(), o)
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	s.closed.Store(true) // stops the writer without closing anything
	close(s.closing)
	<-s.writerDone
	still := &Store{
		dir: s.dir, path: s.path, guard: s.guard, lock: s.lock, log: s.log, space: s.space,
		calls: make(chan *call, 64), closing: make(chan struct{}), writerDone: make(chan struct{}),
		writer: s.writer, readers: s.readers, openReaders: s.openReaders, file: s.file, live: s.live,
	}
	still.writer.store, still.writer.groupTime, still.writer.committed = still, time.Hour, nil
	close(still.writerDone)
	t.Cleanup(func() { checkedClose(t, still) })
	return still
}

// serveAll queues all the calls, then serves them and returns their errors.
func (s *Store) serveAll(fns ...func(store.Tx) error) (errs []error) {
	var calls []*call
	for _, fn := range fns {
		c := &call{fn: fn, done: make(chan struct{})}
		calls = append(calls, c)
		s.calls <- c
	}
	for len(s.calls) > 0 {
		s.writer.serveGroup(<-s.calls)
	}
	for _, c := range calls {
		<-c.done
		errs = append(errs, c.err)
	}
	return errs
}

var errInjected = errors.New("injected fault")

// injector makes the writer's statements fail.
type injector struct {
	armed   bool
	record  []string // the statements since it was armed
	at      int      // index of the statement to fail
	applied bool     // whether the statement runs before it fails
	also    string   // prefix of a second statement to fail
	fired   bool
	current int

	caller  int   // the caller that ran last
	callers []int // caller at each recorded statement
}

func (f *injector) hook(query string, done bool) error {
	if !f.armed {
		return nil
	}
	if !done {
		f.current = len(f.record)
		f.record, f.callers = append(f.record, query), append(f.callers, f.caller)
	}
	hit := f.current == f.at || f.also != "" && f.fired && strings.HasPrefix(query, f.also)
	if hit && done == f.applied {
		f.fired = true
		return errInjected
	}
	return nil
}

func (f *injector) arm(at int, applied bool, also string) {
	*f = injector{armed: true, at: at, applied: applied, also: also}
}

// TestFaults fails every statement of every kind of write, with other callers in the same
// transaction. Each statement fails once before it runs and once after. Calls that succeed
// must be stored, calls that fail must not, and none may be stored in part.
func TestFaults(t *testing.T) {
	t.Parallel()
	for i, op := range faultOps {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			f := &injector{}
			o := testOptions(t.TempDir())
			o.fault = f.hook
			table := faultTable{t: t, s: openWithoutWriter(t, o), f: f, op: op.run, fails: op.fails, offset: i % 10, expected: map[string]string{}}
			table.run(i == 0)
		})
	}
}

type faultTable struct {
	t        *testing.T
	s        *Store
	f        *injector
	op       func(c faultCase, tx store.Tx) error
	fails    bool // the operation itself returns errOwn
	cases    int
	offset   int               // selects the statements of a sampled run
	expected map[string]string // state after a fault-free run, by set of callers
}

// prepare seeds the next case and returns it with its three callers.
func (x *faultTable) prepare() (c faultCase, callers []func(store.Tx) error) {
	x.t.Helper()
	x.cases++
	c = faultCase{x.cases}
	x.f.armed = false
	if err := x.s.serveAll(c.seed)[0]; err != nil {
		x.t.Fatalf("seed: %v", err)
	}
	x.s.writer.tx.Committed = false // read every counter, whatever the last case left in memory
	for i, fn := range []func(store.Tx) error{c.otherCaller("mate-1"), func(tx store.Tx) error { return x.op(c, tx) }, c.otherCaller("mate-2")} {
		callers = append(callers, func(tx store.Tx) error { x.f.caller = i; return fn(tx) })
	}
	return c, callers
}

// stateWithoutFault returns the state after running only the selected callers, without a fault.
func (x *faultTable) stateWithoutFault(returned []bool) string {
	x.t.Helper()
	k := fmt.Sprint(returned)
	if _, ok := x.expected[k]; !ok {
		c, callers := x.prepare()
		for i, fn := range callers {
			if returned[i] {
				if err := x.s.serveAll(fn)[0]; err != nil {
					x.t.Fatalf("clean run of %v: %v", returned, err)
				}
			}
		}
		x.expected[k] = c.describeStore(x.t, x.s)
	}
	return x.expected[k]
}

// tries is how often a run is repeated until its statements, some of which follow the
// order of a map, match the recorded ones.
func (x *faultTable) tries() int {
	if testkit.RaceDetector {
		return 3
	}
	return 300 // some map orders occur in only one run of eight
}

// statements are those of all three callers, with the caller of each. The order of
// some is that of a map, so they are named again for each run.
func (x *faultTable) statements() (queries []string, callers []int) {
	_, calls := x.prepare()
	x.f.arm(-1, false, "")
	x.s.serveAll(calls...)
	want := 1
	if x.fails { // the failed call ends the first group
		want = 2
	}
	if n := count(x.f.record, "COMMIT"); n != want {
		x.t.Fatalf("got %d commits; want %d", n, want)
	}
	return x.f.record, x.f.callers
}

// run fails each statement in turn. It includes those of the other two callers only if all
// is true.
func (x *faultTable) run(all bool) {
	list, callers := x.statements()
	failed := 0
	for at, query := range list {
		if !all && !isTxControl(query) && !insertsItems(query) && callers[at] != 1 {
			continue
		}
		if runsSample() && at%10 != x.offset && query != "COMMIT" {
			continue
		}
		for _, applied := range []bool{false, true} {
			if applied && strings.HasPrefix(query, "SELECT") {
				continue // a read has no effect to apply
			}
			if x.injectFault(at, query, applied, callers[at], "") {
				failed++
			}
			if insertsItems(query) {
				x.injectFault(at, query, applied, callers[at], "ROLLBACK") // and the rollback fails too
			}
		}
	}
	x.t.Logf("%d statements, %d faults", len(list), failed)
	if failed < 12 && !runsSample() {
		x.t.Errorf("got %d faults; want a table of them", failed)
	}
}

// insertsItems reports whether a statement writes the buffered items, which any caller may have added.
func insertsItems(query string) bool {
	for _, p := range []string{"INSERT INTO dedup (", "INSERT OR IGNORE INTO dedup_prefixes", "SELECT count(*) FROM (SELECT 1 FROM dedup"} {
		if strings.HasPrefix(query, p) {
			return true
		}
	}
	return strings.HasPrefix(query, "INSERT INTO items (") && strings.Contains(query, "VALUES")
}

func isTxControl(query string) bool {
	for _, p := range []string{"BEGIN", "ROLLBACK", "COMMIT", "INSERT INTO seqs", "UPDATE seqs", "SELECT accepted_at FROM items WHERE", "INSERT INTO shares", "INSERT INTO accounts",
		"DELETE FROM shares", "DELETE FROM accounts", "UPDATE totals"} {
		if strings.HasPrefix(query, p) {
			return true
		}
	}
	return false
}

// injectFault runs one group and fails one statement. inside is the caller whose closure
// runs that statement, if any.
func (x *faultTable) injectFault(at int, query string, applied bool, inside int, also string) bool {
	t := x.t
	t.Helper()
	what := fmt.Sprintf("statement %d (applied %v, then %q) %.60q", at, applied, also, strings.Join(strings.Fields(query), " "))
	var c faultCase
	var callers []func(store.Tx) error
	var errs []error
	var w *tables.Conn
	for try := 0; ; try++ {
		c, callers = x.prepare()
		w = x.s.writer.conn
		x.f.arm(at, applied, also)
		errs = x.s.serveAll(callers...)
		x.f.armed = false
		if x.f.fired && x.f.record[at] == query {
			break
		}
		if try == x.tries() {
			if !testkit.RaceDetector {
				t.Fatalf("%s: never reached", what)
			}
			return false
		}
	}
	after := c.describeStore(t, x.s)
	if query == "COMMIT" && x.s.writer.conn == w {
		t.Errorf("%s: the connection is the same; want it reopened", what)
	}
	x.checkOutcome(what, query, applied, inside, errs, after)

	// Failed calls are retried, and the store must keep working.
	again := []func(store.Tx) error{c.otherCaller("later")}
	for i, err := range errs {
		if err != nil && !(i == 1 && x.fails) {
			again = append(again, callers[i])
		}
	}
	for i, err := range x.s.serveAll(again...) {
		if err != nil {
			t.Errorf("%s: a later call %d: got %v; want nil", what, i, err)
		}
	}
	ids := append(queued(t, x.s, c.tag("t")), queued(t, x.s, c.tag("n"))...)
	for _, id := range []string{"mate-1", "mate-2", "later"} {
		if n := count(ids, c.id(id)); n != 1 {
			t.Errorf("%s: tried again, %s is queued %d times in %v; want once", what, id, n, ids)
		}
	}
	if err := x.s.Check(context.Background()); err != nil {
		t.Errorf("%s: check: %v", what, err)
	}
	return true
}

// checkOutcome compares the callers' errors with the stored state.
func (x *faultTable) checkOutcome(what, query string, applied bool, inside int, errs []error, after string) {
	t := x.t
	t.Helper()
	returned := make([]bool, len(errs))
	var unknown, reported int
	for i, err := range errs {
		returned[i] = err == nil
		if errors.Is(err, store.ErrUnknownOutcome) {
			unknown++
		}
		if err != nil && !errors.Is(err, errOwn) {
			reported++
		}
	}
	var want string
	switch {
	case query == "COMMIT":
		group := []bool{true, true, true}
		if x.fails {
			group = []bool{inside != 2, inside != 2, inside == 2}
		}
		stored := slices.Clone(returned)
		for i, err := range errs {
			if errors.Is(err, store.ErrUnknownOutcome) != group[i] {
				t.Errorf("%s: got %v; want an unknown outcome for the callers %v", what, errs, group)
			}
			stored[i] = stored[i] || applied && group[i] && !(i == 1 && x.fails)
		}
		want = x.stateWithoutFault(stored)
	case reported == 0 && (query == "ROLLBACK" || insertsItems(query)): // the store reopens its connection, or runs each call alone
		want = x.stateWithoutFault(returned)
	case unknown > 0 || reported == 0 && !(x.fails && inside == 1):
		t.Errorf("%s: got %v; want the injected error, with a known outcome", what, errs)
	default:
		want = x.stateWithoutFault(returned)
	}
	if d := storetest.FirstDifference(after, want); d != "" {
		t.Errorf("%s: returned %v: %s", what, errs, d)
	}
	if isTxControl(query) || insertsItems(query) { // these may serve several callers
		return
	}
	for i, ok := range returned { // a failing closure must not fail the others
		if !ok && i != inside && !(i == 1 && x.fails) {
			t.Errorf("%s: caller %d got %v; want only caller %d to fail", what, i, errs[i], inside)
		}
	}
}

func count(list []string, s string) (n int) {
	for _, x := range list {
		if x == s {
			n++
		}
	}
	return n
}
