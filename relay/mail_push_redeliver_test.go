package relay_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func withRedeliver(it wire.PushItem) wire.PushItem {
	it.Redeliver = true
	return it
}

func TestRedelivery(t *testing.T) {
	t.Parallel()
	for _, n := range [][2]int{{0, 0}, {2, 2}, {20, 0}, {0, 20}, {20, 20}} {
		t.Run(fmt.Sprint("rotations ", n), func(t *testing.T) {
			r := newRig(t)
			alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
			drafts := map[string]wire.Envelope{}
			pushed := map[string]wire.PushItem{}
			for _, noticeResult := range []string{"expired", "held", "discarded", "acked", "queued"} {
				drafts[noticeResult] = alpha.Draft(beta, "hello", noticeResult)
				pushed[noticeResult] = relaytest.Sealed(alpha, drafts[noticeResult], beta)
				r.pushed(alpha, withRedeliver(pushed[noticeResult]), "accepted")
				if noticeResult == "expired" {
					r.Clock.Advance(15 * day)
					testkit.Equal(t, "expired", r.sweep().Expired.Envelopes, 1)
				}
			}
			r.mustApply(r.Relay.Hold, ref(beta, 2, pushed["held"]), ref(beta, 3, pushed["discarded"]))
			r.mustApply(r.Relay.Discard, ref(beta, 3, pushed["discarded"]))
			r.ack(beta, 4)
			alpha, beta = r.rotatedTimes(alpha, n[0]), r.rotatedTimes(beta, n[1])
			r.Clock.Advance(time.Minute)

			for noticeResult, it := range pushed {
				retry := relaytest.Item(it.Kind, it.ID, relaytest.Target(beta, wireOf(it)))
				r.pushed(alpha, retry, "duplicate")
				if noticeResult != "acked" {
					r.pushed(alpha, withRedeliver(retry), "duplicate")
					r.pushed(alpha, withRedeliver(relaytest.Sealed(alpha, drafts[noticeResult], beta)), "rejected:conflict")
				}
			}
			testkit.Equal(t, "recorded refusals", len(testkit.Must(r.Relay.Refusals(t.Context()))), 0)
			again := relaytest.Sealed(alpha, drafts["acked"], beta)
			r.pushed(alpha, again, "rejected:conflict")
			a := r.accept(alpha, again, r.pushed(alpha, withRedeliver(again), "accepted"))
			testkit.Equal(t, "accepted at", a.At, wire.FormatTime(r.Clock.Now()))
			r.pushed(alpha, withRedeliver(again), "duplicate")
			queue := r.queue(beta)
			if len(queue) != 2 || queue[1].Hash != wire.Hash(wireOf(again)) || queue[1].Seq != a.Targets[0].Seq {
				t.Errorf("queue: got %s; want the queued item and the redelivered one", seqs(queue))
			}

			// The same ID between other hosts is another item.
			r.pushed(alpha, relaytest.Item(again.Kind, again.ID, relaytest.Target(gamma, wireOf(again))), "accepted")
			r.pushed(gamma, again, "accepted")
		})
	}
}

func TestRedeliveryOverQuotaChangesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.MaxSenderItems = 1 }))
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	r.ack(beta, 1)
	r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	r.pushed(alpha, withRedeliver(it), overShare)
	r.pushed(alpha, it, "duplicate")
	r.ack(beta, 2)
	r.push(alpha, withRedeliver(it), withRedeliver(it))
	testkit.Equal(t, "queue", r.queued(beta), "3:"+it.ID)
}
