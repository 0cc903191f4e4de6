package relay_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// itemActionFunc is one of Hold, Release and Discard.
type itemActionFunc func(context.Context, []relay.ItemRef, relay.Action) ([]relay.Outcome, error)

func ref(h *wiretest.Host, seq int64, it wire.PushItem) relay.ItemRef {
	return relay.ItemRef{Target: h.Pub(), Seq: seq, ID: it.ID}
}

// mustApply runs an item action and fails the test unless it succeeds for every item.
func (r *rig) mustApply(do itemActionFunc, refs ...relay.ItemRef) []relay.Outcome {
	r.t.Helper()
	list := r.outcomes(do, refs...)
	for _, o := range list {
		if !o.Done || o.Problem != "" {
			r.t.Fatalf("item %d, %s: got %+v; want it done", o.Seq, o.ID, o)
		}
	}
	return list
}

func (r *rig) outcomes(do itemActionFunc, refs ...relay.ItemRef) []relay.Outcome {
	r.t.Helper()
	list, err := do(context.Background(), refs, operator)
	if err != nil || len(list) != len(refs) {
		r.t.Fatalf("got %d outcomes, %v; want %d", len(list), err, len(refs))
	}
	for i, o := range list {
		testkit.Equal(r.t, "the item it is about", o.ItemRef, refs[i])
	}
	return list
}

// wantSkipped checks that an action skips an item with the given problem and changes nothing.
func (r *rig) wantSkipped(what string, do itemActionFunc, ref relay.ItemRef, problem string) {
	r.t.Helper()
	before := r.dump()
	o := r.outcomes(do, ref)[0]
	testkit.Equal(r.t, what, o, relay.Outcome{ItemRef: ref, Problem: problem})
	testkit.Equal(r.t, what+": the store", r.dump(), before)
}

// heldItems lists the held items as "1:id 2:id".
func (r *rig) heldItems() string {
	r.t.Helper()
	var items []store.Item
	r.View(func(v store.Reader) error {
		return v.Held(func(it store.HeldItem) bool { items = append(items, it.Item); return true })
	})
	return seqs(items)
}

// lastLogEntry decodes the newest relay log entry of an operation.
func (r *rig) lastLogEntry(op string) (entry struct {
	V             int
	Type, At      string
	Actor, Reason string
	Host          struct{ Name, Fingerprint string }
	Denial        struct{ ID int64 }
	Replaced      []int64
	Refusals      []relay.Refusal
	Items         int
	Groups        []struct {
		Target, Sender wire.PublicKey
		Kind, Notice   string
		Bytes          int64
		Items          []struct {
			Seq    int64
			ID     string
			NewSeq int64 `json:"new_seq"`
		}
	}
}) {
	r.t.Helper()
	ops := r.log(op)
	if len(ops) == 0 {
		r.t.Fatalf("log: got no line of %s", op)
	}
	last := ops[len(ops)-1]
	testkit.Succeeds(r.t, "decode", json.Unmarshal(last.Receipt, &entry))
	testkit.Equal(r.t, op+": header of the log entry", fmt.Sprint(entry.V, entry.Type, entry.At, entry.Actor, entry.Reason),
		fmt.Sprint(1, "relay-"+op, wire.FormatTime(last.At), operator.Actor, operator.Reason))
	return entry
}

// onlyNotice checks that a host's queue holds exactly one expiry notice, and returns it.
func (r *rig) onlyNotice(h *wiretest.Host) wire.ExpiryNotice {
	r.t.Helper()
	page := r.pull(h, relay.PullQuery{})
	if len(page.Items) != 1 || page.Items[0].Kind != store.KindExpired {
		r.t.Fatalf("queue of %s: got %s; want a notice alone", h.Name, seqs(page.Items))
	}
	n, err := wire.ParseExpiryNotice(page.Items[0].Wire, r.Key.Public())
	testkit.Succeeds(r.t, "parse and verify the notice", err)
	testkit.Equal(r.t, "its id", page.Items[0].ID, n.ID())
	return n
}

// dump returns every row of every table as text.
func (r *rig) dump() string {
	r.t.Helper()
	db, err := sql.Open("sqlite", "file:"+filepath.Join(r.Dir, sqlite.FileName)+"?mode=ro")
	testkit.Succeeds(r.t, "open the file", err)
	defer db.Close()
	db.SetMaxOpenConns(1)
	var tables []string
	for _, row := range queryRows(r.t, db, "SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name") {
		tables = append(tables, strings.Trim(row, "[]"))
	}
	if len(tables) < 10 {
		r.t.Fatalf("tables: got %q; want all of them", tables)
	}
	var b strings.Builder
	for _, name := range tables {
		fmt.Fprintln(&b, name, strings.Join(queryRows(r.t, db, "SELECT * FROM "+name), "\n"))
	}
	return b.String()
}

func queryRows(t testing.TB, db *sql.DB, query string) (list []string) {
	t.Helper()
	found, err := db.Query(query)
	testkit.Succeeds(t, query, err)
	defer found.Close()
	columns, err := found.Columns()
	testkit.Succeeds(t, query, err)
	for found.Next() {
		values := make([]any, len(columns))
		into := make([]any, len(columns))
		for i := range values {
			into[i] = &values[i]
		}
		testkit.Succeeds(t, query, found.Scan(into...))
		list = append(list, fmt.Sprint(values))
	}
	testkit.Succeeds(t, query, found.Err())
	slices.Sort(list)
	return list
}

func TestAdminActionsValidateArguments(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	many := make([]relay.ItemRef, relay.MaxItems+1)
	for i := range many {
		many[i] = relay.ItemRef{Target: beta.Pub(), Seq: int64(i + 1), ID: "x"}
	}
	good := ref(beta, 1, it)
	before := r.dump()
	for _, do := range []itemActionFunc{r.Relay.Hold, r.Relay.Release, r.Relay.Discard} {
		for _, tt := range []struct {
			name string
			refs []relay.ItemRef
			want string
		}{
			{"none", nil, "no items given"},
			{"too many", many, "the limit is 500 per request, got 501"},
			{"one twice", []relay.ItemRef{good, good}, "listed twice"},
			{"one twice, under two ids", []relay.ItemRef{good, {Target: good.Target, Seq: 1, ID: "x"}}, "listed twice"},
			{"no id", []relay.ItemRef{{Target: good.Target, Seq: 1}}, "requires a target, seq and id"},
			{"no seq", []relay.ItemRef{{Target: good.Target, ID: it.ID}}, "requires a target, seq and id"},
			{"negative seq", []relay.ItemRef{{Target: good.Target, Seq: -1, ID: it.ID}}, "requires a target, seq and id"},
			{"no target", []relay.ItemRef{{Seq: 1, ID: it.ID}}, "requires a target, seq and id"},
		} {
			_, err := do(t.Context(), tt.refs, operator)
			if !errors.Is(err, relay.ErrBadAction) {
				t.Fatalf("%s: got %v; want a bad request", tt.name, err)
			}
			testkit.Contains(t, tt.name, err.Error(), tt.want)
		}
	}
	testkit.Equal(t, "the store", r.dump(), before)
	list := r.outcomes(r.Relay.Hold, append([]relay.ItemRef{good}, many[1:relay.MaxItems]...)...) // exactly the limit
	testkit.Equal(t, "the one that is there", list[0].Done, true)
	testkit.Equal(t, "one that is not", list[1].Problem, relay.ProblemGone)
}

// A dry run changes nothing, and reports the same result as the real run.
func TestDryRunsChangeNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	one, two, held := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, one, two, held)
	r.mustApply(r.Relay.Hold, ref(beta, 3, held))
	r.push(alpha, relaytest.Item("nonsense", "x")) // records a refusal to dismiss
	testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
	testkit.Equal(t, "block", r.block(alpha.Pub(), t0.Add(day), operator), true)
	denial := r.denials(alpha)[0].ID
	gone := relay.ItemRef{Target: beta.Pub(), Seq: 99, ID: "x"}
	output := func(list any, err error) string {
		testkit.Succeeds(t, "admin action", err)
		return fmt.Sprintf("%+v", list)
	}
	for _, tt := range []struct {
		op string
		do func(relay.Action) string
	}{
		{"hold", func(d relay.Action) string {
			return output(r.Relay.Hold(t.Context(), []relay.ItemRef{ref(beta, 1, one), gone}, d))
		}},
		{"release", func(d relay.Action) string {
			return output(r.Relay.Release(t.Context(), []relay.ItemRef{ref(beta, 1, one)}, d))
		}},
		{"discard", func(d relay.Action) string {
			return output(r.Relay.Discard(t.Context(), []relay.ItemRef{gone, ref(beta, 3, held)}, d))
		}},
		{"dismiss-refused", func(d relay.Action) string { return output(r.Relay.Dismiss(t.Context(), nil, d)) }},
		{"block", func(d relay.Action) string { return output(r.Relay.Block(t.Context(), beta.Pub(), t0.Add(day), d)) }},
		{"unblock", func(d relay.Action) string {
			return output(r.Relay.Unblock(t.Context(), relay.DenialRef{ID: denial}, d))
		}},
		{"revoke", func(d relay.Action) string { return output(r.Relay.RevokeHost(t.Context(), alpha.Pub(), d)) }},
	} {
		dry := operator
		dry.Dry = true
		before, lines := r.dump(), len(r.log(tt.op))
		first := tt.do(dry)
		testkit.Equal(t, tt.op+": a dry run again", tt.do(dry), first)
		testkit.Equal(t, tt.op+": the store after a dry run", r.dump(), before)
		testkit.Equal(t, tt.op+": result of the real run", tt.do(operator), first)
		testkit.Equal(t, tt.op+": lines in the log", len(r.log(tt.op)), lines+1)
		r.lastLogEntry(tt.op)
	}
	testkit.Equal(t, "refusals", len(testkit.Must(r.Relay.Refusals(t.Context()))), 0)
}

// An admin action that fails half-way changes nothing, and does not affect the pushes in
// the same group commit.
func TestAdminActionIsAtomic(t *testing.T) {
	t.Parallel()
	fail := &failingObserver{kind: relay.Held, after: 1}
	r := newRig(t, func(s *setup) { s.Observers = []relay.Observer{fail} })
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	one, two := relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta)
	r.push(alpha, one, two)
	before := r.dump()
	_, err := r.Relay.Hold(t.Context(), []relay.ItemRef{ref(beta, 1, one), ref(beta, 2, two)}, operator)
	if !errors.Is(err, errObserver) {
		t.Fatalf("hold: got %v; want the observer's error", err)
	}
	testkit.Equal(t, "the store", r.dump(), before)

	fail.kind, fail.after = relay.Held, -1 // fail every hold
	caller := r.caller(gamma)
	results := make(chan error)
	const n = 20
	items := make([]wire.PushItem, n)
	for i := range items {
		items[i] = relaytest.Mail(gamma, beta)
	}
	for i := range n {
		go func() {
			_, err := r.Relay.Hold(context.Background(), []relay.ItemRef{ref(beta, 1+int64(i)%2, []wire.PushItem{one, two}[i%2])}, operator)
			if !errors.Is(err, errObserver) {
				results <- fmt.Errorf("hold: got %v; want the observer's error", err)
				return
			}
			results <- nil
		}()
		go func() {
			res, err := r.Relay.Push(context.Background(), caller, []wire.PushItem{items[i]})
			if err == nil && res[0].Status != "accepted" {
				err = errors.New(res[0].Status)
			}
			results <- err
		}()
	}
	for range 2 * n {
		testkit.Succeeds(t, "admin action or push", <-results)
	}
	testkit.Equal(t, "held", r.heldItems(), "")
	testkit.Equal(t, "queued", len(r.queue(beta)), 2+n)
	testkit.Equal(t, "log", len(r.log("hold")), 0)
}
