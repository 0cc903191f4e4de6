package fleet

import (
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLedgerFindsLostDoubledAndChangedMail(t *testing.T) {
	var l ledger
	to, content := &host{identity: identity{Name: "right"}}, []byte("sealed")
	m := &message{id: "A", wire: content, to: to, latency: new(load.Histogram)}
	l.add(m)
	testkit.Equal(t, "before it arrives", l.counts(), Counts{Sent: 1, Unreceived: 1, Unconfirmed: 1})

	l.recordArrival(to, "A", content, "first epoch")
	l.recordArrival(to, "A", content, "second epoch")
	l.recordRedelivery(m)
	l.recordArrival(to, "A", content, "second epoch")
	l.recordAck("A")
	l.recordAck("A")
	testkit.Equal(t, "after a new epoch and a redelivery", l.counts(), Counts{Sent: 1})
	testkit.Equal(t, "latencies", m.latency.Count(), 1)

	l.recordArrival(to, "A", content, "second epoch")
	testkit.Equal(t, "after an unrequested copy", l.counts(), Counts{Sent: 1, Doubled: 1})
	testkit.NoError(t, l.firstFault())

	l.recordArrival(to, "A", []byte("changed"), "second epoch")
	if l.firstFault() == nil {
		t.Error("changed bytes are not a fault")
	}
}
