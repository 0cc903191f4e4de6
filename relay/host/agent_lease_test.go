package host

//test:file core

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// modelTask is what a model of the mailbox knows about a message.
type modelTask struct {
	id, answer  string
	leasedUntil time.Time
	claims      int
}

// TestLeasesFollowTheModel has workers take, extend, abandon and answer tasks at random. Each
// must get the oldest free task, and only the first answer to a task may be sent. Other hosts
// send tasks too, and then leave or are removed. A removed host's task is never free.
func TestLeasesFollowTheModel(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			h, r, ctx := newWorld(t).host("alpha"), rand.New(rand.NewPCG(seed, 0)), t.Context()
			clock := h.w.clock
			formerPeers := map[string]*testHost{} // by the IDs of their tasks
			closed := map[string]bool{}           // those tasks, once they are acked or withheld
			isFree := func(task *modelTask) bool {
				return task.answer == "" && !closed[task.id] && !clock.Now().Before(task.leasedUntil)
			}
			tasks := []*modelTask{{id: h.sendLocal("lead", "worker", Draft{})}}
			var answers []string
			for range 150 {
				worker, task := h.Agent("worker"), tasks[r.IntN(len(tasks))]
				lease := time.Duration(r.IntN(4)) * time.Minute
				step, sender := r.IntN(10), formerPeers[task.id]
				switch {
				case r.IntN(25) == 0:
					guest := h.w.host(fmt.Sprint("guest", len(tasks)))
					pair(h, guest, true)
					id := guest.sendBytes(1, "worker@alpha").ID
					guest.tick()
					tasks, formerPeers[id], closed[id] = append(tasks, &modelTask{id: id}), guest, r.IntN(2) == 0
					if closed[id] {
						h.remove(guest)
					} else {
						guest.remove(h)
					}
					continue
				case sender != nil && step == 4 && !closed[task.id]:
					h.remove(sender)
					closed[task.id] = true
					continue
				case sender != nil && 4 <= step && step <= 6:
					testkit.Equal(t, "only acked", testkit.Must(worker.Reply(ctx, task.id, Draft{}, true)).NotSent, true)
					closed[task.id] = true
					continue
				}
				switch step {
				case 0, 1:
					tasks = append(tasks, &modelTask{id: h.sendLocal("lead", "worker", Draft{})})
				case 2:
					clock.Advance(lease)
					h.reopen()
				case 3:
					testkit.NoError(t, worker.SetLease(ctx, task.id, lease))
					task.leasedUntil = clock.Now().Add(lease)
				case 4:
					answers = append(answers, testkit.Must(worker.Reply(ctx, task.id, Draft{Kind: "status"}, false)).ID)
				case 5, 6:
					s := testkit.Must(worker.Reply(ctx, task.id, Draft{}, true))
					testkit.Equal(t, "repeated", s.Repeated, task.answer != "")
					if task.answer == "" {
						task.answer, answers = s.ID, append(answers, s.ID)
					}
					testkit.Equal(t, "answer", s.ID, task.answer)
				default:
					m, err := worker.Next(ctx, NextQuery{Lease: lease})
					i := slices.IndexFunc(tasks, isFree)
					if i < 0 {
						testkit.ErrorIs(t, "next without a free task", err, ErrNoMail)
						continue
					}
					testkit.NoError(t, err)
					tasks[i].claims++
					tasks[i].leasedUntil = clock.Now().Add(cmp.Or(lease, DefaultLease)).UTC()
					testkit.Equal(t, "next", modelTask{id: m.ID, leasedUntil: m.LeasedUntil, claims: m.Claims}, *tasks[i])
				}
			}
			testkit.EqualSlices(t, "answers", messageIDs(testkit.Must(h.Agent("lead").Inbox(ctx, InboxQuery{Limit: 999}))), answers)
		})
	}
}

// A worker's lease has run out and another worker has taken the task. Only SetLease may change the
// new lease, and the first worker to finish closes the task for both.
func TestLateWorker(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	const forEver = 2 * MaxLease
	for _, c := range []struct {
		name      string
		act       func(late Message) error
		freeAfter time.Duration
	}{
		{"unclaims", func(m Message) error { return worker.Unclaim(ctx, m) }, time.Hour},
		{"reads", func(m Message) error { return errorOf(worker.Read(ctx, m.ID)) }, time.Hour},
		{"reports progress", func(m Message) error { return errorOf(worker.Reply(ctx, m.ID, Draft{Kind: "status"}, false)) }, time.Hour},
		{"extends", func(m Message) error { return worker.SetLease(ctx, m.ID, 2*time.Hour) }, 2 * time.Hour},
		{"extends and unclaims", func(m Message) error {
			return errors.Join(worker.SetLease(ctx, m.ID, 2*time.Hour), worker.Unclaim(ctx, m))
		}, 2 * time.Hour},
		{"releases", func(m Message) error { return worker.SetLease(ctx, m.ID, 0) }, 0},
		{"acks", func(m Message) error { return errorOf(worker.Ack(ctx, m.ID, "", "")) }, forEver},
		{"answers", func(m Message) error { return errorOf(worker.Reply(ctx, m.ID, Draft{}, true)) }, forEver},
	} {
		id := h.sendLocal("lead", "worker", Draft{})
		late := testkit.Must(worker.Next(ctx, NextQuery{Lease: time.Minute}))
		h.w.clock.Advance(time.Minute)
		holder := testkit.Must(worker.Next(ctx, NextQuery{Lease: time.Hour}))
		testkit.Succeeds(t, c.name, c.act(late))
		if c.freeAfter > 0 {
			h.w.clock.Advance(c.freeAfter - time.Millisecond)
			testkit.Equal(t, c.name+": next during the lease", nextID(t, worker, NextQuery{}), "")
			h.w.clock.Advance(time.Millisecond)
		}
		if c.freeAfter != forEver {
			third, err := worker.Next(ctx, NextQuery{})
			testkit.Succeeds(t, c.name+": next after the lease", err)
			testkit.Equal(t, c.name+": claims", third.Claims, 3)
		}
		testkit.Equal(t, c.name+": the holder's ack counts", testkit.Must(worker.Ack(ctx, id, "", "")).Changed, c.freeAfter != forEver)
		testkit.NoError(t, worker.Unclaim(ctx, late, holder))
		testkit.NoError(t, worker.SetLease(ctx, id, 0))
		testkit.Equal(t, c.name+": next after the ack", nextID(t, worker, NextQuery{}), "")
	}
}

func TestLateUnclaimUndoesOnlyTheClaimsThatAreLeft(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	taken, left := h.sendLocal("lead", "worker", Draft{}), h.sendLocal("lead", "worker", Draft{})
	late := testkit.Must(worker.Inbox(ctx, InboxQuery{Limit: 2, Lease: time.Minute}))
	h.w.clock.Advance(time.Minute)
	testkit.Equal(t, "another worker's task", nextID(t, worker, NextQuery{}), taken)
	testkit.NoError(t, worker.Unclaim(ctx, late.Messages...))
	m := testkit.Must(worker.Next(ctx, NextQuery{}))
	testkit.Equal(t, "next", modelTask{id: m.ID, claims: m.Claims}, modelTask{id: left, claims: 1})
}

func TestConcurrentWorkersSucceedOnceEach(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	const tasks = 10
	var ids []string
	for range tasks {
		ids = append(ids, h.sendLocal("lead", "worker", Draft{To: []string{"owner"}}))
	}
	var claims, replies, acks atomic.Int32
	atOnce := func(count *atomic.Int32, try func(h *testHost, id string) bool) {
		var wg sync.WaitGroup
		for range 4 {
			command := h.openCommand()
			wg.Go(func() {
				for _, id := range ids {
					if try(command, id) {
						count.Add(1)
					}
				}
			})
		}
		wg.Wait()
	}
	atOnce(&claims, func(h *testHost, _ string) bool { return nextID(t, h.Agent("worker"), NextQuery{}) != "" })
	atOnce(&replies, func(h *testHost, id string) bool {
		return !testkit.Must(h.Agent("worker").Reply(ctx, id, Draft{}, true)).Repeated
	})
	atOnce(&acks, func(h *testHost, id string) bool { return testkit.Must(h.Agent("owner").Ack(ctx, id, "", "")).Changed })
	testkit.EqualSlices(t, "claims, replies and acks", []int32{claims.Load(), replies.Load(), acks.Load()}, []int32{tasks, tasks, tasks})
}

func TestStatusCountsOnlyTheTasksThatWaitForARetry(t *testing.T) {
	h, ctx := newWorld(t).host("alpha"), t.Context()
	worker := h.Agent("worker")
	take := func() string {
		h.sendLocal("lead", "worker", Draft{})
		return testkit.Must(worker.Next(ctx, NextQuery{Lease: MaxLease})).ID
	}
	leased, late, soon, acked := take(), take(), take(), take()
	for id, delay := range map[string]time.Duration{late: time.Hour, soon: time.Minute, acked: time.Second} {
		testkit.Must(worker.Postpone(ctx, id, delay))
	}
	testkit.Equal(t, "the retry of an acked task", testkit.Must(h.Ack(ctx, "worker", acked, "", "")).RetryAt, time.Time{})
	retryAt := func(id string) time.Time { return testkit.Must(worker.Read(ctx, id)).RetryAt }
	retries := func(v View) []RetryStatus { return testkit.Must(v.Status(ctx)).Retries }
	testkit.Equal(t, "the retry of a leased task", retryAt(leased), time.Time{})
	testkit.EqualSlices(t, "retries", retries(h.View()), []RetryStatus{{"worker", 2, soon, retryAt(soon)}})
	testkit.EqualSlices(t, "in another mailbox's view", retries(h.Agent("lead").View), nil)
	h.w.clock.Advance(time.Minute)
	testkit.Equal(t, "a retry that is due", retryAt(soon), time.Time{})
	testkit.EqualSlices(t, "after a delay", retries(h.View()), []RetryStatus{{"worker", 1, late, retryAt(late)}})
}
