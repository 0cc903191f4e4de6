package hostdb

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The queries run for every message, so their cost must not grow with the queues.
func TestOrderQueriesUseTheirIndexes(t *testing.T) {
	checkPlans(t, "routes_on_their_way|outbox_in_line", func(tx *Tx) {
		testkit.Must(LastOnItsWay(tx, "beta"))
		testkit.Must(RelayHasAtLeast(tx, "beta", 1))
		testkit.NoError(t, EachInLine(tx, "beta", "Z", nil, nil))
	})
	checkPlans(t, "outbox_by_state.*outbox_by_state", func(tx *Tx) { testkit.Must(QueuedBetween(tx, "beta", "", "Z", true)) })
	checkPlans(t, "outbox_over_quota", func(tx *Tx) { testkit.NoError(t, EachOverQuota(tx, "beta", "Z", nil)) })
}

func TestInLineAgreesWithDelaysLaterMail(t *testing.T) {
	d := openForTest(t)
	for _, f := range []Fault{
		NoFault, FaultSession, FaultPush, FaultItem, FaultProxySize, FaultItemSize, FaultQuota, FaultQuotaSize,
		FaultRate, FaultTarget, FaultSender, FaultMessage, FaultNoRoute,
	} {
		got := testkit.Must(d.ReadValue(t.Context(), func(tx *Tx) (bool, error) {
			return tx.Value[bool]("SELECT "+inLine+" FROM (SELECT ? AS fault, 'repush' AS state, 1 AS attempts)", string(f))
		}))
		testkit.Equal(t, "in line with the fault "+string(f), got, f.DelaysLaterMail())
	}
}
