package outboxtest

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var poisonTests = []subtest{
	{"poison is listed newest first, in pages", func(h *harness) {
		rows := h.putPoisoned(5)
		h.mustPut(h.newEvent())
		slices.Reverse(rows)
		events := eventsOf(rows)
		page := func(before int64, n int) []evidence.Row {
			return must(h.Poisoned(h.Context(), before, n))(h, "poisoned")
		}
		all := page(0, 10)
		wantEvents(h, "all", all, events...)
		h.want("the first as it stands", []any{all[0].ID, all[0].State, all[0].Attempts, all[0].Reason}, []any{rows[0].ID, evidence.Poison, 1, "no good"})
		wantEvents(h, "a page", page(0, 2), events[:2]...)
		wantEvents(h, "the next one", page(rows[1].ID, 2), events[2:4]...)
		wantEvents(h, "the last one", page(rows[3].ID, 2), events[4])
		wantEvents(h, "after it", page(rows[4].ID, 2))
	}},
	{"requeue resets the attempts", func(h *harness) {
		rows := h.putPoisoned(2)
		h.clock.Advance(time.Hour)
		wantErr(h, "requeue", h.Requeue(h.Context(), rows[0].ID, h.Now()), nil)
		wantErr(h, "requeue again", h.Requeue(h.Context(), rows[0].ID, h.Now()), evidence.ErrNoEvent)
		again := h.mustClaim(10)
		wantEvents(h, "claimed", again, rows[0].Event)
		h.want("attempts", again[0].Attempts, 1)
		h.want("available at", again[0].AvailableAt, h.Now())
	}},
	{"discard deletes the event", func(h *harness) {
		rows := h.putPoisoned(2)
		wantErr(h, "discard", h.Discard(h.Context(), rows[0].ID), nil)
		wantErr(h, "discard again", h.Discard(h.Context(), rows[0].ID), evidence.ErrNoEvent)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Poison: 1})
		h.mustPut(rows[0].Event) // its ID can be used again
	}},
	{"only poison can be requeued or discarded", func(h *harness) {
		h.mustPut(h.newEvents(4)...)
		rows := h.mustClaim(3)
		h.mustFinish(1, evidence.Outcome{State: evidence.Delivered}, rows[0])
		h.mustFinish(1, evidence.Outcome{State: evidence.Failed, AvailableAt: h.Now().Add(time.Hour)}, rows[1])
		for _, id := range []int64{rows[0].ID, rows[1].ID, rows[2].ID, rows[2].ID + 1, rows[2].ID + 99, 0, -1} {
			wantErr(h, "requeue", h.Requeue(h.Context(), id, h.Now()), evidence.ErrNoEvent)
			wantErr(h, "discard", h.Discard(h.Context(), id), evidence.ErrNoEvent)
		}
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1, evidence.InFlight: 1, evidence.Delivered: 1, evidence.Failed: 1})
	}},
}

var keepTests = []subtest{
	{"counts report the oldest waiting event", func(h *harness) {
		oldest := func() time.Time { return must(h.Counts(h.Context()))(h, "counts").Oldest }
		h.want("of none", oldest(), time.Time{})
		for _, minutes := range []time.Duration{3, 1, 2} {
			e := h.newEvent()
			e.At = startTime.Add(-minutes * time.Minute)
			h.mustPut(e)
		}
		h.want("of three", oldest(), startTime.Add(-3*time.Minute))
		rows := h.mustClaim(1)
		h.want("of two, one being claimed", oldest(), startTime.Add(-2*time.Minute))
		h.mustFinish(1, evidence.Outcome{State: evidence.Failed, AvailableAt: h.Now().Add(time.Hour)}, rows...)
		h.want("of three, one of them failed", oldest(), startTime.Add(-3*time.Minute))
		h.claimAndDeliver(2)
		h.clock.Advance(time.Hour)
		h.claimAndDeliver(1)
		h.want("of none any more", oldest(), time.Time{})
	}},
	{"counts report the oldest claim", func(h *harness) {
		oldest := func() time.Time { return must(h.Counts(h.Context()))(h, "counts").Claimed }
		h.mustPut(h.newEvents(3)...)
		h.want("of none", oldest(), time.Time{})
		rows := h.mustClaim(1)
		h.clock.Advance(time.Minute)
		h.mustClaim(1)
		h.want("of two", oldest(), startTime)
		h.mustFinish(1, evidence.Outcome{State: evidence.Delivered}, rows...)
		h.want("of one", oldest(), startTime.Add(time.Minute))
	}},
	{"old delivered events are pruned in batches", func(h *harness) {
		h.putPoisoned(1)
		h.mustPut(h.newEvents(6)...)
		old := h.claimAndDeliver(3)
		h.clock.Advance(time.Hour)
		h.claimAndDeliver(1)
		h.mustClaim(1)
		prune := func(before time.Time, n int) int { return must(h.Prune(h.Context(), before, n))(h, "prune") }
		h.want("before the first", prune(startTime, 10), 0)
		h.want("two of them", prune(h.Now(), 2), 2)
		h.want("the third", prune(h.Now(), 2), 1)
		h.want("after them", prune(h.Now(), 2), 0)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1, evidence.InFlight: 1, evidence.Delivered: 1, evidence.Poison: 1})
		h.mustPut(eventsOf(old)...) // their IDs can be used again
	}},
	{"delivered events are replayed once, in batches", func(h *harness) {
		o, ok := h.Outbox.(evidence.Replayer)
		if !ok {
			h.skipAsNotApplicable("nobody replays this outbox")
		}
		h.putPoisoned(1)
		events := h.newEvents(6)
		h.mustPut(events...)
		h.claimAndDeliver(1)
		h.clock.Advance(time.Hour)
		since := h.Now()
		h.claimAndDeliver(3)
		h.mustClaim(1)
		h.clock.Advance(time.Hour)
		began := h.Now()
		replay := func(n int) int { return must(o.Replay(h.Context(), since, began, n))(h, "replay") }
		h.want("before any was delivered", must(o.Replay(h.Context(), startTime, startTime, 10))(h, "replay"), 0)
		h.want("two of them", replay(2), 2)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 3, evidence.InFlight: 1, evidence.Delivered: 2, evidence.Poison: 1})
		h.claimAndDeliver(3) // deliver these again before the others are replayed
		h.want("the third", replay(2), 1)
		h.want("after them", replay(2), 0)
		h.reopen()
		rows := h.mustClaim(10)
		h.want("claimed again", len(rows), 1)
		h.want("attempts", rows[0].Attempts, 1)
		h.want("available at", rows[0].AvailableAt, began)
		h.mustFinish(1, evidence.Outcome{State: evidence.Delivered}, rows...)
		h.want("counts at the end", h.nonZeroCounts(), map[evidence.State]int64{evidence.InFlight: 1, evidence.Delivered: 5, evidence.Poison: 1})
	}},
	{"it is ready", func(h *harness) { wantErr(h, "ready", h.Ready(h.Context()), nil) }},
}

var fenceTests = []subtest{
	{"a session is alive in one version, until it ends", func(h *harness) {
		org := h.org
		look := func(what string, f evidence.Fence, expected evidence.Fencing) {
			h.Helper()
			e := h.newEvent()
			e.Fence = f
			h.want(what, must(h.Fence(h.Context(), e))(h, "fence"), expected)
		}
		first, other := h.fence, must(h.Begin(h.Context(), org))(h, "begin")
		look("begun", first, evidence.Alive)
		second := must(h.Renew(h.Context(), org, first))(h, "renew")
		if second != first { // some outboxes have only one version
			look("its old version", first, evidence.StaleVersion)
		}
		look("its new one", second, evidence.Alive)
		next := second
		next.Version++
		look("one that is not there yet", next, evidence.StaleVersion)
		must(0, h.End(h.Context(), org, second))(h, "end")
		h.reopen()
		for _, f := range []evidence.Fence{first, second, next} {
			look("ended", f, evidence.Tombstoned)
		}
		look("another session", other, evidence.Alive)
		look("none that is known", evidence.Fence{Resource: evidence.Session, ID: "nobody's", Version: 1}, evidence.NotFound)
	}},
	{"touch and tombstone set the state of a session", func(h *harness) {
		producer, ok := h.Producers.(TouchProducers)
		if !ok {
			h.skipAsNotApplicable("this outbox knows its sessions")
		}
		const long = "s/é 😀"
		look := func(what string, version int64, expected evidence.Fencing) {
			h.Helper()
			e := h.newEvent()
			e.Fence = evidence.Fence{Resource: evidence.Session, ID: long, Version: version}
			h.want(what, must(h.Fence(h.Context(), e))(h, "fence"), expected)
			e.OrgID = uuid.New()
			h.want(what+", another organization's", must(h.Fence(h.Context(), e))(h, "fence"), evidence.NotFound)
		}
		touch := func(version int64) { must(0, producer.Touch(h.Context(), h.org, long, version))(h, "touch") }
		touch(3)
		look("touched", 3, evidence.Alive)
		touch(2)
		look("touched with an older version", 3, evidence.Alive)
		must(0, producer.Tombstone(h.Context(), h.org, long))(h, "tombstone")
		touch(4)
		look("touched when it had ended", 4, evidence.Tombstoned)
		must(0, producer.Tombstone(h.Context(), h.org, long))(h, "tombstone again")
		must(0, producer.Tombstone(h.Context(), h.org, "unknown"))(h, "tombstone one that was not known")
		must(0, producer.Touch(h.Context(), h.org, "unknown", 1))(h, "touch it")
		e := h.newEvent()
		e.Fence.ID = "unknown"
		h.want("one that ended before it was known", must(h.Fence(h.Context(), e))(h, "fence"), evidence.Tombstoned)
		for _, bad := range []struct {
			org     uuid.UUID
			session string
			version int64
		}{{uuid.Nil, "s", 1}, {h.org, "", 1}, {h.org, "a\x1b[31m", 1}, {h.org, strings.Repeat("s", evidence.MaxName+1), 1}, {h.org, "s", 0}} {
			wantRefused(h, "touch what is none", producer.Touch(h.Context(), bad.org, bad.session, bad.version), evidence.CodeBadEvent)
		}
	}},
}
