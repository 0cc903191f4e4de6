package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRepliesAreReservedForTheClientThatAsked(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	lead := h.Agent("lead")
	answer := func(d Draft) (question, reply string) {
		question = h.sendLocal("lead", "worker", d)
		return question, h.sendLocal("worker", "lead", Draft{ReplyTo: question})
	}
	wantNext := func(what string, q NextQuery, want string) {
		t.Helper()
		q.Lease = MaxLease
		testkit.Equal(t, what, nextID(t, lead, q), want)
	}
	question, reply := answer(Draft{ReserveFor: "asker"})
	h.w.clock.Advance(replyLease - time.Second)
	testkit.NoError(t, lead.ReserveReplies(ctx, "asker", question, "unknown"))
	h.w.clock.Advance(replyLease / 2)
	testkit.NoError(t, lead.ReserveReplies(ctx, "other", question), lead.ReleaseReplies(ctx, "other", question))
	wantNext("another client", NextQuery{Client: "other"}, "")
	wantNext("a command", NextQuery{}, "")
	wantNext("the asker", NextQuery{Client: "asker"}, reply)

	question, reply = answer(Draft{ReserveFor: "asker"})
	wantNext("a reader of the thread", NextQuery{Thread: question}, reply)

	question, reply = answer(Draft{ReserveFor: "asker"})
	testkit.NoError(t, lead.ReleaseReplies(ctx, "asker", question))
	wantNext("after the release", NextQuery{}, reply)

	question, reply = answer(Draft{AwaitReply: true})
	testkit.NoError(t, lead.ReserveReplies(ctx, "asker", question))
	wantNext("a reply that a command awaits", NextQuery{Client: "asker", Thread: question}, "")
	h.w.clock.Advance(replyLease)
	wantNext("after its sender died", NextQuery{}, reply)
	testkit.Contains(t, "the asker's note", testkit.Must(lead.ExplainNoMail(ctx, question)), "answered by "+reply)
}

func TestWorkerSkipsWhatARunningTaskMayAwait(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker, q := h.Agent("worker"), NextQuery{SkipAwaited: true}
	early := h.sendLocal("lead", "worker", Draft{Kind: "status"})
	task := h.sendLocal("lead", "worker", Draft{})
	testkit.Equal(t, "a notice before any task", nextID(t, worker, q), early)
	testkit.Must(worker.Ack(ctx, early, "", ""))
	testkit.Equal(t, "the task", nextID(t, worker, q), task)

	question, answer := h.sendLocal("worker", "lead", Draft{}), h.sendLocal("worker", "lead", Draft{Kind: "reply"})
	skipped := []string{
		h.sendLocal("lead", "worker", Draft{ReplyTo: question, Kind: "reply"}),
		h.sendLocal("lead", "worker", Draft{ReplyTo: question, NeedsReply: true}),
		h.sendLocal("lead", "worker", Draft{Kind: "alert"}),
	}
	followUp := h.sendLocal("lead", "worker", Draft{ReplyTo: answer, Kind: "reply", NeedsReply: true})
	testkit.Equal(t, "a follow-up to an answer", nextID(t, worker, q), followUp)
	testkit.Equal(t, "while the task runs", nextID(t, worker, q), "")
	testkit.Must(worker.Ack(ctx, task, "", ""))
	for _, id := range skipped {
		testkit.Equal(t, "after the task", nextID(t, worker, q), id)
		testkit.Must(worker.Ack(ctx, id, "", ""))
	}
}

func TestProgressNoteThatAcksIsNotTheAnswer(t *testing.T) {
	h := newWorld(t).host("alpha")
	task := h.sendLocal("lead", "worker", Draft{})
	for i, step := range []struct {
		kind     string
		repeated bool
	}{{"status", false}, {"status", true}, {"", false}, {"", true}, {"status", true}} {
		if got := testkit.Must(h.Agent("worker").Reply(t.Context(), task, Draft{Kind: step.kind}, true)); got.Repeated != step.repeated {
			t.Errorf("reply %d: got repeated %t; want %t", i, got.Repeated, step.repeated)
		}
	}
}

func TestFollowShowsEachMessageOnce(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	send := func() string { return h.sendLocal("lead", "worker", Draft{}) }
	testkit.Must(worker.Ack(ctx, send(), "", ""))
	var want, got []string
	for range followPage + 1 {
		want = append(want, send())
	}
	wait := afterEachCheck(h, func() {
		want = append(want, send())
		testkit.Must(worker.Ack(ctx, want[len(want)-1], "", "")) // by a quick worker
	}, func() {
		testkit.Equal(t, "pruned", h.prune(-time.Second).Removed, 2)
		want = append(want, send())
	}, func() {})
	err := worker.Follow(ctx, InboxQuery{Wait: &wait}, func(m Message) error {
		got = append(got, m.ID)
		return nil
	})
	testkit.ErrorIs(t, "the end", err, ErrNoMail)
	testkit.EqualSlices(t, "shown", got, want)
	testkit.Equal(t, "changed messages", h.queryValue[int]("SELECT count(*) FROM deliveries WHERE state <> 'delivered'"), 0)
}
