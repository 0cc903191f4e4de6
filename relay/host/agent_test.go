package host

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func messageIDs(p Page[Message]) (ids []string) {
	for _, m := range p.Messages {
		ids = append(ids, m.ID)
	}
	return ids
}

// sendLocal sends a message between two mailboxes of h, a second after the last one.
func (h *testHost) sendLocal(from, to string, d Draft) string {
	h.w.clock.Advance(time.Second)
	d.To, d.Subject = append(d.To, to+"@"+h.Name()), "s"
	return testkit.Must(h.Agent(from).Send(h.w.t.Context(), d)).ID
}

// nextID returns "" if there is no message.
func nextID(t *testing.T, a Agent, q NextQuery) string {
	t.Helper()
	m, err := a.Next(t.Context(), q)
	if !errors.Is(err, ErrNoMail) {
		testkit.NoError(t, err)
	}
	return m.ID
}

func errorOf[T any](_ T, err error) error { return err }

func TestAgentSeesOnlyItsMailbox(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	secret := h.sendLocal("lead", "owner", Draft{Thread: "plans"})
	testkit.NoError(t, h.db.Write(ctx, func(t *hostdb.Tx) error { return h.storeAlert(t, "owner", "s", "b") }))
	for _, name := range []string{"worker", "agentmbx", ""} {
		a := h.Agent(name)
		for _, id := range []string{secret, secret[:5], "plans", "", "%", "*"} {
			for _, err := range []error{
				errorOf(a.Read(ctx, id)), errorOf(a.Ack(ctx, id, "", "")), errorOf(a.Reply(ctx, id, Draft{}, true)),
				errorOf(a.SentMail(ctx, id)), errorOf(a.Thread(ctx, id, "", 9)), a.SetLease(ctx, id, time.Hour),
			} {
				testkit.ErrorIs(t, name+" using "+id, err, ErrNoMessage)
			}
		}
		testkit.Equal(t, name+"'s sent mail", len(testkit.Must(a.Sent(ctx, "", 9)).Messages), 0)
	}
	own := h.sendLocal("worker", "owner", Draft{Thread: "plans", From: "lead"})
	joined := testkit.Must(h.Agent("worker").Thread(ctx, own, "", 9))
	testkit.EqualSlices(t, "a thread that it joined", messageIDs(joined.Page), []string{own})
	testkit.Equal(t, "sender", joined.Messages[0].From, "worker@alpha")
}

func TestPrefixesAndThreads(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	other := h.sendLocal("lead", "worker", Draft{})
	first := h.sendLocal("lead", "worker", Draft{Thread: "0"})
	testkit.ErrorIs(t, "a shared prefix", errorOf(worker.Ack(ctx, first[:3], "", "")), ErrAmbiguousID)
	answer := testkit.Must(worker.Reply(ctx, strings.ToLower(first[:10]), Draft{}, true)).ID
	third := h.sendLocal("lead", "worker", Draft{ReplyTo: answer[:25]})
	h.sendLocal("lead", "worker", Draft{Thread: third}) // must not capture that ID
	for _, id := range []string{"0", first, answer, third, third[:10]} {
		testkit.Equal(t, "the thread of "+id, testkit.Must(worker.ThreadID(ctx, id)), "0")
		page := testkit.Must(worker.Thread(ctx, id, "", 2))
		rest := testkit.Must(worker.Thread(ctx, id, answer, 2))
		testkit.EqualSlices(t, "thread "+id, append(messageIDs(page.Page), messageIDs(rest.Page)...), []string{first, answer, third})
		testkit.EqualSlices(t, "more", []bool{page.More, rest.More}, []bool{true, false})
	}
	testkit.Equal(t, "next in an unknown thread", nextID(t, worker, NextQuery{Thread: "unknown"}), "")
	testkit.Equal(t, "next in the thread", nextID(t, worker, NextQuery{Thread: answer}), third)
	testkit.Equal(t, "next", nextID(t, worker, NextQuery{}), other)
}

func TestRepeatedReplyOutlastsThePrunedReply(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	task := h.sendLocal("lead", "worker", Draft{To: []string{"owner"}})
	note := testkit.Must(worker.Reply(ctx, task, Draft{Kind: "status"}, false))
	testkit.Must(h.Ack(ctx, "lead", note.ID, "", ""))
	testkit.Must(worker.Ack(ctx, task, "", ""))
	first := testkit.Must(worker.Reply(ctx, task, Draft{}, true))
	testkit.Equal(t, "a first reply after an ack is repeated", first.Repeated, false)
	testkit.Must(h.Ack(ctx, "lead", first.ID, "", ""))
	h.w.clock.Advance(time.Second)
	testkit.Equal(t, "pruned", testkit.Must(h.pruneMail(ctx, PruneOptions{})).Removed, 2)
	first.Repeated = true
	testkit.EqualPrinted(t, "second reply", testkit.Must(worker.Reply(ctx, task, Draft{}, true)), first)
	testkit.Must(h.RemoveMailbox(ctx, "worker", "lead"))
	testkit.EqualPrinted(t, "after a move", testkit.Must(h.Agent("lead").Reply(ctx, task, Draft{}, true)), first)

	testkit.Must(h.Ack(ctx, "owner", task, "", ""))
	testkit.Must(h.pruneMail(ctx, PruneOptions{}))
	testkit.Equal(t, "facts about pruned mail", h.queryValue[int]("SELECT count(*) FROM facts WHERE name GLOB 'mail *'"), 0)
}

func TestNothingHidesMailForLong(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	damaged, task := h.sendLocal("lead", "worker", Draft{}), h.sendLocal("lead", "worker", Draft{})
	h.sql("UPDATE messages SET envelope = x'00' WHERE id = ?", damaged)
	testkit.ErrorIs(t, "a damaged message", errorOf(worker.Next(ctx, NextQuery{})), errUnreadable)
	testkit.Equal(t, "the message behind it", nextID(t, worker, NextQuery{}), task)
	testkit.Must(worker.Ack(ctx, damaged, "", ""))
	h.w.clock.Advance(-time.Minute)
	testkit.Equal(t, "after a small correction of the clock", nextID(t, worker, NextQuery{}), "")
	h.w.clock.Advance(-365 * simDay)
	testkit.Equal(t, "after a large one", nextID(t, worker, NextQuery{}), task)
	testkit.Must(h.RemoveMailbox(ctx, "worker", "lead"))
	testkit.Equal(t, "after a move", nextID(t, h.Agent("lead"), NextQuery{}), task)
}

func TestMessageShowsEveryField(t *testing.T) {
	meta := wire.Meta{
		Mentions: []string{"m"}, Directives: []string{"d"}, Tags: []string{"t"}, TaskRefs: []string{"r"},
		Hop: new(0), Origin: "external", Project: "p", ProjectKey: "k", SenderVerification: "leased",
	}
	var m Message
	testkit.NoError(t, m.fillFromEnvelope(testkit.Must(wire.Marshal(wire.Envelope{Meta: meta}))))
	shown := string(testkit.Must(json.Marshal(m)))
	for field := range strings.SplitSeq(strings.Trim(string(testkit.Must(wire.Marshal(meta))), "{}"), ",") {
		testkit.Contains(t, "JSON", shown, field)
	}
}
