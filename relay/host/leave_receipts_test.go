package host

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// answer has h reply to a task from another host, which fetches the reply and sends nothing.
func (h *testHost) answer(to *testHost, task, kind string) string {
	id := testkit.Must(h.reply(h.w.t.Context(), "reviewer", task, StateRead, Draft{Kind: kind})).ID
	runRounds(h)
	to.tick()
	testkit.Equal(h.w.t, "copies of the reply", to.copiesOf(id), 1)
	return id
}

func TestLeaveSendsReceiptsFirst(t *testing.T) {
	for name, hosts := range map[string]func(*world) (job, worker *testHost){
		"relay": relayOnlyPair,
		"LAN": func(w *world) (job, worker *testHost) {
			job, worker = w.pairedHosts(true)
			job.opts.RelayURL = ""
			job.reopen()
			return job, worker
		},
	} {
		t.Run(name, func(t *testing.T) {
			job, worker := hosts(newWorld(t))
			reply := worker.answer(job, job.assign(worker), "reply")
			testkit.Must(job.Ack(t.Context(), "builder", reply, "", ""))
			testkit.Must(job.Leave(t.Context(), false))
			runRounds(worker)
			worker.wantPeers()
			testkit.EqualSlices(t, "alerts", worker.alerts("reviewer"), nil)
			testkit.Equal(t, "the reply", worker.queryValue[string]("SELECT state FROM confirmations WHERE msg = ?", reply), StateAcked)
		})
	}
}

func TestLeaveAcksNothing(t *testing.T) {
	for kind, want := range map[string][]string{"reply": {"Not acked by alpha: 1 message"}, "status": nil} {
		t.Run(kind, func(t *testing.T) {
			job, worker := relayOnlyPair(newWorld(t))
			reply := worker.answer(job, job.assign(worker), kind)
			testkit.Equal(t, "unacked", testkit.Must(job.Leave(t.Context(), false)).Unacked, 1)
			runRounds(worker)
			testkit.EqualSlices(t, "alerts", worker.alerts("reviewer"), want)
			testkit.Equal(t, "the reply", worker.queryValue[string]("SELECT state FROM confirmations WHERE msg = ?", reply), StateDelivered)
		})
	}
}
