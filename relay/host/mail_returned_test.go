package host

import (
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// copyQueue returns the items that are queued for h, as a bucket would keep them.
func (r *testRelay) copyQueue(h *testHost) (items []store.Item) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(r.w.t.Context(), func(v store.Reader) error {
		return v.Page(h.Key(), 0, 100, func(it store.Item) bool {
			it.Wire = slices.Clone(it.Wire)
			items = append(items, it)
			return true
		})
	}))
	return items
}

// receiveAgain queues items for h once more, and has it fetch them.
func (h *testHost) receiveAgain(items ...store.Item) RelayReport {
	h.w.t.Helper()
	for _, it := range items {
		h.w.relay.plant(h, it.Kind, wire.NewID(h.w.clock.Now()), it.Sender, it.Wire) // the relay still knows the item's own ID
	}
	return h.relayPassOnly()
}

// exchangeMail has the worker process a message and a receipt from the job, and returns those items.
func exchangeMail(job, worker *testHost) []store.Item {
	worker.sendByRelay(job, "question")
	job.send(worker, "task")
	runRounds(job)
	items := job.w.relay.copyQueue(worker)
	for _, kind := range []string{wire.KindEnvelope, wire.KindReceipt} {
		testkit.Equal(job.w.t, "a queued "+kind, slices.ContainsFunc(items, func(it store.Item) bool { return it.Kind == kind }), true)
	}
	runRounds(worker, job)
	return items
}

func TestProcessedMailThatComesBackIsNotQuarantined(t *testing.T) {
	leave := func(job, worker *testHost) {
		testkit.Must(job.Leave(job.w.t.Context(), false))
		runRounds(worker)
	}
	remove := func(job, worker *testHost) { testkit.Must(worker.Remove(job.w.t.Context(), job.Name())) }
	for name, change := range map[string]func(job, worker *testHost){
		"left":    leave,
		"removed": remove,
		"rotated": func(job, worker *testHost) {
			job.rotate()
			runRounds(job, worker)
		},
		"rotated and left": func(job, worker *testHost) {
			job.rotate()
			runRounds(job, worker)
			leave(job, worker)
		},
		"another machine has its name": func(job, worker *testHost) {
			remove(job, worker)
			worker.pin(job.w.host(job.Name()), deadAddr)
		},
		"left, and the mail was pruned": func(job, worker *testHost) {
			leave(job, worker)
			worker.ackAll("reviewer")
			worker.ackAll("builder")
			worker.ackAll("owner")
			job.w.clock.Advance(time.Hour)
			worker.prune(time.Minute)
			testkit.Equal(job.w.t, "messages after pruning", worker.count("messages"), 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			job, worker := relayOnlyPair(newWorld(t))
			items := exchangeMail(job, worker)
			change(job, worker)
			messages := worker.count("messages")
			testkit.Equal(t, "duplicates", worker.receiveAgain(items...).Duplicates, len(items))
			testkit.Equal(t, "quarantined", worker.count("quarantine"), 0)
			testkit.Equal(t, "messages", worker.count("messages"), messages)
		})
	}
}

func TestNewMailOfAFormerPeerIsQuarantined(t *testing.T) {
	job, worker := relayOnlyPair(newWorld(t))
	worker.sendByRelay(job, "question")
	job.send(worker, "task")
	runRounds(job)
	items := job.w.relay.copyQueue(worker)
	testkit.Must(worker.Remove(t.Context(), job.Name()))
	testkit.Equal(t, "quarantined", worker.relayPassOnly().Quarantined, len(items))
}

func TestStrangerThatReusesAnIDIsQuarantined(t *testing.T) {
	job, worker := relayOnlyPair(newWorld(t))
	items := exchangeMail(job, worker)
	testkit.Must(worker.Remove(t.Context(), job.Name()))
	stranger := testkit.Must(wire.GenerateKey())
	for i, it := range items {
		items[i].Sender = stranger.Public()
		if it.Kind == wire.KindReceipt {
			items[i].Wire = wire.MakeReceipt(stranger, testkit.Must(wire.CheckReceipt(it.Wire)))
			continue
		}
		e := testkit.Must(wire.ParseEnvelope(it.Wire))
		e.Body, e.Enc, e.Sig = "another task", nil, nil
		items[i].Wire = testkit.Must(wire.Seal(e, worker.self.Keyring().Enc.Public(), stranger, job.Name()))
	}
	testkit.Equal(t, "quarantined", worker.receiveAgain(items...).Quarantined, len(items))
	testkit.Equal(t, "for the right reason", worker.queryValue[int64]("SELECT count(*) FROM quarantine WHERE reason = ?", hostdb.NotPaired), int64(len(items)))
}
