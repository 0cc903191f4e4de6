package hostdb

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func openForTest(t *testing.T) *DB {
	d := testkit.Must(Open(t.Context(), t.TempDir(), true, time.Now))
	t.Cleanup(func() { testkit.NoError(t, d.Close()) })
	testkit.NoError(t, d.AddIndexes(t.Context()))
	return d
}

// checkPlans fails unless each query of run searches an index that matches the pattern.
func checkPlans(t *testing.T, pattern string, run func(*Tx)) {
	t.Helper()
	d := openForTest(t)
	before := maps.Clone(d.writer.stmts)
	testkit.NoError(t, d.Write(t.Context(), func(tx *Tx) error {
		run(tx)
		for query := range maps.Clone(d.writer.stmts) {
			if before[query] != nil {
				continue
			}
			steps := testkit.Must(tx.Collect(func(step *string) []any { return []any{new(int), new(int), new(int), step} }, "EXPLAIN QUERY PLAN "+query, 1, 2, 3, 4, 5, 6, 7))
			plan := strings.Join(steps, "; ")
			if !regexp.MustCompile(pattern).MatchString(plan) || regexp.MustCompile("SCAN|TEMP|outbox_due").MatchString(plan) {
				t.Errorf("%s: got the plan %s; want a search of %s", query, plan, pattern)
			}
		}
		return nil
	}))
}

func TestAgentQueriesUseTheirIndexes(t *testing.T) {
	one, all := Scope{Mailbox: "reviewer", Host: "beta", Side: BothSides}, Scope{AnyMailbox: true, Side: BothSides}
	checkPlans(t, "deliveries_open", func(tx *Tx) { testkit.Must(Claimable(tx, ClaimFilter{Mailbox: "reviewer", SkipAwaited: true}, 1)) })
	checkPlans(t, "deliveries_open", func(tx *Tx) { testkit.Must(DelayedIn(tx, "reviewer")) })
	checkPlans(t, "deliveries_open", func(tx *Tx) { testkit.Must(LeasedToOthers(tx, "reviewer", nil)) })
	checkPlans(t, "messages_by_parent", func(tx *Tx) { testkit.Must(FirstReply(tx, "A", "reviewer")) })
	checkPlans(t, "messages_by_sender", func(tx *Tx) { testkit.Must(one.NewestSent(tx, "", 1)) })
	checkPlans(t, "messages_sent", func(tx *Tx) { testkit.Must(all.NewestSent(tx, "", 1)) })
	checkPlans(t, "PRIMARY KEY", func(tx *Tx) { testkit.NoError(t, tx.Exec(deleteMailFacts, "A")) })
	checkPlans(t, "messages_by_thread", func(tx *Tx) {
		testkit.Must(Claimable(tx, ClaimFilter{Mailbox: "reviewer", Thread: "A"}, 1))
		testkit.Must(one.Thread(tx, "A", "", 1))
		testkit.Must(all.Thread(tx, "A", "", 1))
	})
	checkPlans(t, `^SEARCH m .*\(id>\? AND id<\?\)`, func(tx *Tx) {
		for _, s := range []Scope{one, all} {
			for s.Side = range BothSides + 1 {
				testkit.Must(s.IDsWithPrefix(tx, "01", 2))
			}
		}
	})
}

// An index that failed on an envelope would keep the host from storing it.
func TestIndexesAcceptAnyEnvelope(t *testing.T) {
	d := openForTest(t)
	for i, c := range []struct{ envelope, thread string }{
		{`{"thread":"caf\u00e9","reply_to":"\ud800"}`, "café"},
		{`{"\u0074hread":"escaped"}`, "escaped"},
		{`{"thread":"a\u0000b"}`, "a\x00b"},
		{`{"thread":null}`, ""},
		{`{"thread":"cut`, ""},
		{"\x00\xff", ""},
		{strings.Repeat("[", 5000) + strings.Repeat("]", 5000), ""},
	} {
		id := wire.NewID(time.UnixMilli(int64(i)))
		testkit.NoError(t, d.Write(t.Context(), func(tx *Tx) error { return InsertMessage(tx, id, "beta", wire.Envelope{}, []byte(c.envelope)) }))
		testkit.Equal(t, fmt.Sprint("thread ", i), testkit.Must(d.Load(t.Context(), ThreadOf, id)), cmp.Or(c.thread, id))
	}
}
