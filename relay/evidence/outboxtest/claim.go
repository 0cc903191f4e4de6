package outboxtest

import (
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var claimTests = []subtest{
	{"events are claimed once, longest waiting first", func(h *harness) {
		first := h.newEvents(3)
		h.mustPut(first...)
		h.clock.Advance(time.Second)
		second := h.newEvents(2)
		h.mustPut(second...)
		rows := h.mustClaim(2)
		wantEvents(h, "two of them", rows, first[:2]...)
		for _, r := range rows {
			h.want("state", r.State, evidence.InFlight)
			h.want("attempts", r.Attempts, 1)
			h.want("claimed at", r.ClaimedAt, h.Now())
			h.want("available at", r.AvailableAt, startTime)
		}
		wantEvents(h, "the others", h.mustClaim(10), append(first[2:], second...)...)
		h.want("after them", len(h.mustClaim(10)), 0)
	}},
	{"an event is not claimed before it is due", func(h *harness) {
		h.mustPut(h.newEvent())
		h.want("before it was written", len(must(h.Claim(h.Context(), 10, h.Now().Add(-time.Millisecond)))(h, "claim")), 0)
		h.want("when it was", len(h.mustClaim(10)), 1)
	}},
	{"a corrupt event is claimed too", func(h *harness) {
		if h.subject.Spoil == nil {
			h.skipAsNotApplicable("nobody could spoil an event here")
		}
		events := h.newEvents(3)
		h.mustPut(events...)
		must(0, h.subject.Spoil(h.Context(), events[1].ID))(h, "spoil")
		for i, r := range h.mustClaim(10) {
			h.want("event", r.Event.ID, events[i].ID)
			h.want("projectable", evidence.CheckProjectable(r.Event) == nil, i != 1)
		}
	}},
	{"a claim survives a reopen", func(h *harness) {
		h.mustPut(h.newEvents(2)...)
		rows := h.mustClaim(1)
		h.reopen()
		h.clock.Advance(24 * time.Hour)
		h.want("a day later, after a reopen", len(h.mustClaim(10)), 1)
		h.mustFinish(1, evidence.Outcome{State: evidence.Delivered}, rows...)
	}},
	{"concurrent claims do not overlap", func(h *harness) {
		const events, claimers = 200, 6
		h.mustPut(h.newEvents(events / 2)...)
		later := h.newEvents(events / 2)
		var mu sync.Mutex
		var ids []int64
		var all sync.WaitGroup
		all.Go(func() { // add more events while the claimers run
			for batch := range slices.Chunk(later, 10) {
				if _, err := h.Put(h.Context(), batch); err != nil {
					h.Errorf("put: %v", err)
				}
			}
		})
		for range claimers {
			all.Go(func() {
				for {
					rows, err := h.Claim(h.Context(), 7, h.Now())
					if err != nil {
						h.Errorf("claim: %v", err)
						return
					}
					mu.Lock()
					for _, r := range rows {
						ids = append(ids, r.ID)
					}
					done := len(ids) >= events
					mu.Unlock()
					if done {
						return
					}
				}
			})
		}
		all.Wait()
		slices.Sort(ids)
		h.want("claims", len(ids), events)
		h.want("events claimed", len(slices.Compact(ids)), events)
	}},
}

var finishTests = []subtest{
	{"only a failed event becomes due again", func(h *harness) {
		events := h.newEvents(3)
		h.mustPut(events...)
		rows := h.mustClaim(3)
		back := h.Now().Add(time.Minute)
		done, err := h.Finish(h.Context(), []evidence.Outcome{
			{ID: rows[0].ID, Attempts: 1, ClaimedAt: h.Now(), State: evidence.Delivered},
			{ID: rows[1].ID, Attempts: 1, ClaimedAt: h.Now(), State: evidence.Failed, AvailableAt: back, Reason: "the sink was away"},
			{ID: rows[2].ID, Attempts: 1, ClaimedAt: h.Now(), State: evidence.Poison, Reason: "no good"},
		})
		h.want("finished", done, 3)
		wantErr(h, "finish", err, nil)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Delivered: 1, evidence.Failed: 1, evidence.Poison: 1})
		h.reopen()
		fresh := h.newEvent()
		h.mustPut(fresh)
		h.clock.Advance(time.Minute - time.Millisecond)
		wantEvents(h, "before its time", h.mustClaim(10), fresh)
		h.clock.Advance(time.Millisecond)
		rows = h.mustClaim(10)
		wantEvents(h, "at its time", rows, events[1])
		h.want("attempts", rows[0].Attempts, 2)
		h.want("available at", rows[0].AvailableAt, back)
		h.want("reason", rows[0].Reason, "the sink was away")
	}},
	{"only the current claim can be finished, once", func(h *harness) {
		h.mustPut(h.newEvents(2)...)
		row := h.mustClaim(1)[0]
		delivered := evidence.Outcome{State: evidence.Delivered}
		h.mustFinish(0, delivered)
		as := func(id int64, attempts int, at time.Time) evidence.Row {
			return evidence.Row{ID: id, Attempts: attempts, ClaimedAt: at}
		}
		h.mustFinish(0, delivered, as(row.ID+1, 0, h.Now()), as(row.ID+1, 1, h.Now()), as(row.ID+99, 1, h.Now()))
		h.mustFinish(0, delivered, as(row.ID, 2, h.Now()), as(row.ID, 0, h.Now()), as(row.ID, 1, h.Now().Add(-time.Millisecond)))
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1, evidence.InFlight: 1})
		list := []evidence.Outcome{{ID: row.ID + 99, Attempts: 1, ClaimedAt: h.Now(), State: evidence.Poison}, {ID: row.ID, Attempts: 1, ClaimedAt: h.Now(), State: evidence.Delivered}}
		h.want("finish one of two", must(h.Finish(h.Context(), list))(h, "finish"), 1)
		h.want("what is left of their states", []evidence.State{list[0].State, list[1].State}, []evidence.State{"", evidence.Delivered})
		h.mustFinish(0, evidence.Outcome{State: evidence.Poison}, row)
		h.want("counts after its end", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1, evidence.Delivered: 1})
	}},
	{"a pending outcome does not use an attempt", func(h *harness) {
		e := h.newEvent()
		h.mustPut(e)
		for range 3 {
			rows := h.mustClaim(10)
			wantEvents(h, "claimed", rows, e)
			h.want("attempts", rows[0].Attempts, 1)
			h.mustFinish(1, evidence.Outcome{State: evidence.Pending, AvailableAt: h.Now().Add(time.Second), Reason: "the sink was away"}, rows...)
			h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1})
			h.want("before its time", len(h.mustClaim(10)), 0)
			h.clock.Advance(time.Second)
		}
		h.want("reason", h.mustClaim(10)[0].Reason, "the sink was away")
	}},
	{"any reason is accepted", func(h *harness) {
		rows := h.putPoisoned(1)
		must(0, h.Requeue(h.Context(), rows[0].ID, h.Now()))(h, "requeue")
		long := make([]byte, 1<<20)
		for i := range long {
			long[i] = byte(i)
		}
		h.mustFinish(1, evidence.Outcome{State: evidence.Poison, Reason: "it said: " + string(long)}, h.mustClaim(1)...)
		list := must(h.Poisoned(h.Context(), 0, 1))(h, "poisoned")
		if got := list[0].Reason; len(got) < 9 || got[:9] != "it said: " || len(got) > 64<<10 {
			h.Errorf("reason: got %d bytes, %.20q; want the begin of what was said", len(got), got)
		}
	}},
}

var recoverTests = []subtest{
	{"a recovered claim cannot be finished by its old owner", func(h *harness) {
		h.mustPut(h.newEvents(3)...)
		delivered, failed := evidence.Outcome{State: evidence.Delivered}, evidence.Outcome{State: evidence.Failed, AvailableAt: startTime}
		done := h.claimAndDeliver(1)
		old := h.mustClaim(1)
		h.clock.Advance(time.Minute)
		young := h.mustClaim(1)
		recover := func(before time.Time) int {
			return must(h.Recover(h.Context(), before, h.Now()))(h, "recover")
		}
		h.want("recovered of those before the first", recover(startTime), 0)
		h.clock.Advance(time.Second)
		h.want("recovered", recover(startTime.Add(time.Minute)), 1)
		h.want("recovered again", recover(startTime.Add(time.Minute)), 0)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.Pending: 1, evidence.InFlight: 1, evidence.Delivered: 1})
		h.mustFinish(0, delivered, old...)
		again := h.mustClaim(10)
		wantEvents(h, "claimed again", again, old[0].Event)
		h.want("attempts", again[0].Attempts, 2)
		h.want("available at", again[0].AvailableAt, h.Now())
		h.mustFinish(0, failed, old...)
		h.mustFinish(0, failed, done...)
		h.mustFinish(2, delivered, again[0], young[0])
		h.want("counts at the end", h.nonZeroCounts(), map[evidence.State]int64{evidence.Delivered: 3})
	}},
	{"an old claim cannot be finished after a requeue", func(h *harness) {
		h.mustPut(h.newEvent())
		old := h.mustClaim(1)
		h.clock.Advance(time.Minute)
		must(h.Recover(h.Context(), h.Now(), h.Now()))(h, "recover")
		h.mustFinish(1, evidence.Outcome{State: evidence.Poison}, h.mustClaim(1)...)
		must(0, h.Requeue(h.Context(), old[0].ID, h.Now()))(h, "requeue")
		again := h.mustClaim(1)
		h.want("attempts", again[0].Attempts, old[0].Attempts)
		h.mustFinish(0, evidence.Outcome{State: evidence.Delivered}, old...)
		h.mustFinish(1, evidence.Outcome{State: evidence.Delivered}, again...)
	}},
	{"a clock that was set back delays no event", func(h *harness) {
		recover := func() int {
			return must(h.Recover(h.Context(), h.Now().Add(-time.Minute), h.Now()))(h, "recover")
		}
		events := h.newEvents(4)
		h.mustPut(events...)
		rows := h.mustClaim(3)
		h.mustFinish(1, evidence.Outcome{State: evidence.Failed, AvailableAt: h.Now()}, rows[0])
		h.mustFinish(1, evidence.Outcome{State: evidence.Poison}, rows[1])
		must(0, h.Requeue(h.Context(), rows[1].ID, h.Now()))(h, "requeue")
		h.clock.Advance(-time.Minute)
		h.want("recovered of what may be of a clock a little ahead", recover(), 0)
		h.want("claimed of that", len(h.mustClaim(10)), 0)
		h.clock.Advance(-30 * 24 * time.Hour)
		h.want("recovered", recover(), 1)
		h.clock.Advance(time.Millisecond)
		h.want("claimed", len(h.mustClaim(10)), 4)
		h.want("counts", h.nonZeroCounts(), map[evidence.State]int64{evidence.InFlight: 4})
	}},
}
