package hostdb

import (
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/testkit"
)

func openForTest(t *testing.T) *DB {
	d := testkit.Must(Open(t.Context(), t.TempDir(), true, time.Now))
	t.Cleanup(func() { testkit.NoError(t, d.Close()) })
	testkit.NoError(t, d.AddOrderIndexes(t.Context()))
	return d
}

// The queries run for every message, so their cost must not grow with the queues.
func TestOrderQueriesUseTheirIndexes(t *testing.T) {
	d := openForTest(t)
	before := maps.Clone(d.writer.stmts)
	testkit.NoError(t, d.Write(t.Context(), func(tx *Tx) error {
		testkit.Must(LastOnItsWay(tx, "beta"))
		testkit.Must(FirstIsAtRelay(tx, "beta"))
		testkit.Must(MailOnItsWay(tx, "beta", "", "Z"))
		testkit.NoError(t, EachInLine(tx, "beta", "Z", nil, nil))
		testkit.NoError(t, RetryNextInLine(tx, "beta", ""))
		for query := range maps.Clone(d.writer.stmts) {
			if before[query] != nil {
				continue
			}
			steps := testkit.Must(Collect(tx, func(step *string) []any { return []any{new(int), new(int), new(int), step} }, "EXPLAIN QUERY PLAN "+query, 1, 2, 3, 4, 5))
			plan := strings.Join(steps, "; ")
			if !regexp.MustCompile("routes_on_their_way|outbox_in_line").MatchString(plan) || regexp.MustCompile("SCAN|TEMP|outbox_due").MatchString(plan) {
				t.Errorf("%s: got the plan %s; want a search of an order index", query, plan)
			}
		}
		return nil
	}))
}

func TestInLineAgreesWithDelaysLaterMail(t *testing.T) {
	d := openForTest(t)
	for _, f := range []Fault{
		NoFault, FaultSession, FaultPush, FaultItem, FaultProxySize, FaultItemSize, FaultQuota, FaultQuotaSize,
		FaultRate, FaultTarget, FaultSender, FaultMessage, FaultNoRoute,
	} {
		got := testkit.Must(ReadValue(t.Context(), d, func(tx *Tx) (bool, error) {
			return Value[bool](tx, "SELECT "+inLine+" FROM (SELECT ? AS fault, 'repush' AS state, 1 AS attempts)", string(f))
		}))
		testkit.Equal(t, "in line with the fault "+string(f), got, f.DelaysLaterMail())
	}
}
