package outboxtest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

var modelTests = []subtest{
	{"random calls match the model", randomCalls},
}

// SeedVariable names the environment variable that repeats a random test.
const SeedVariable = "MBX_OUTBOXTEST_SEED"

// model is a reference outbox, implemented as a list in insertion order.
type model struct {
	rows []*modelRow
}

type modelRow struct {
	evidence.Row
	deliveredAt time.Time
}

func randomCalls(h *harness) {
	seed := rand.Uint64()
	if s, err := strconv.ParseUint(os.Getenv(SeedVariable), 10, 64); err == nil {
		seed = s
	}
	h.Logf("seed: %s=%d", SeedVariable, seed)
	rnd := rand.New(rand.NewPCG(seed, 1))
	m := &model{}
	var log []string
	for i := range 300 {
		h.clock.Advance(time.Duration(rnd.IntN(3000)) * time.Millisecond)
		call, got, expected := m.randomCall(h, rnd)
		log = append(log, call+" -> "+expected)
		if got != expected {
			h.Fatalf("call %d, %s: got %s; want %s\n%s", i, call, got, expected, strings.Join(log[max(0, len(log)-40):], "\n"))
		}
		if i%100 == 57 {
			h.reopen()
		}
		h.want(fmt.Sprintf("counts after call %d", i), h.nonZeroCounts(), m.countByState())
	}
}

func (m *model) countByState() map[evidence.State]int64 {
	counts := map[evidence.State]int64{}
	for _, r := range m.rows {
		counts[r.State]++
	}
	return counts
}

func (m *model) filterRows(fits func(r *modelRow) bool) (list []*modelRow) {
	for _, r := range m.rows {
		if fits(r) {
			list = append(list, r)
		}
	}
	return list
}

// randomCall makes one random call on the outbox and the model, and returns both results.
func (m *model) randomCall(h *harness, rnd *rand.Rand) (call, got, expected string) {
	now, n := h.Now(), 1+rnd.IntN(6)
	switch rnd.IntN(10) {
	case 0, 1, 2:
		events := h.newEvents(n)
		fresh := n
		if len(m.rows) > 0 && rnd.IntN(3) == 0 { // repeat a stored event
			events[0] = m.rows[rnd.IntN(len(m.rows))].Event
			fresh--
		}
		for _, e := range events[n-fresh:] {
			m.rows = append(m.rows, &modelRow{Row: evidence.Row{Event: e, State: evidence.Pending, AvailableAt: now}})
		}
		written, err := h.Put(h.Context(), events)
		return fmt.Sprint("put ", n), fmt.Sprint(written, err), fmt.Sprint(fresh, nil)
	case 3, 4, 5:
		rows, err := h.Claim(h.Context(), n, now)
		return fmt.Sprint("claim ", n), fmt.Sprint(m.formatRows(rows), err), fmt.Sprint(m.expectClaim(rows, n, now), nil)
	case 6, 7:
		var outcomes []evidence.Outcome
		done := 0
		claimed := m.filterRows(func(r *modelRow) bool { return r.ID != 0 })
		rnd.Shuffle(len(claimed), func(i, j int) { claimed[i], claimed[j] = claimed[j], claimed[i] })
		for _, r := range claimed[:min(n, len(claimed))] {
			o := evidence.Outcome{ID: r.ID, Attempts: max(1, r.Attempts-rnd.IntN(5)/4), ClaimedAt: r.ClaimedAt, AvailableAt: now.Add(time.Duration(rnd.IntN(5000)) * time.Millisecond),
				State: []evidence.State{evidence.Delivered, evidence.Failed, evidence.Failed, evidence.Pending, evidence.Poison}[rnd.IntN(5)]}
			outcomes = append(outcomes, o)
			if r.State != evidence.InFlight || r.Attempts != o.Attempts {
				continue
			}
			done++
			r.State = o.State
			switch o.State {
			case evidence.Pending:
				r.Attempts--
				r.AvailableAt = o.AvailableAt
			case evidence.Failed:
				r.AvailableAt = o.AvailableAt
			case evidence.Delivered:
				r.deliveredAt = now
			}
		}
		finished, err := h.Finish(h.Context(), outcomes)
		return fmt.Sprintf("finish %+v", outcomes), fmt.Sprint(finished, err), fmt.Sprint(done, nil)
	case 8:
		before := now.Add(-time.Duration(rnd.IntN(20)) * time.Second)
		stale := m.filterRows(func(r *modelRow) bool { return r.State == evidence.InFlight && r.ClaimedAt.Before(before) })
		for _, r := range stale {
			r.State, r.AvailableAt = evidence.Pending, now
		}
		recovered, err := h.Recover(h.Context(), before, now)
		return "recover", fmt.Sprint(recovered, err), fmt.Sprint(len(stale), nil)
	default:
		return m.randomKeeperCall(h, rnd, now, n)
	}
}

// expectClaim applies Claim to the model and returns the expected result. It learns the
// outbox's IDs from rows.
func (m *model) expectClaim(rows []evidence.Row, n int, now time.Time) (formatted []string) {
	due := m.filterRows(func(r *modelRow) bool {
		waiting := r.State == evidence.Pending || r.State == evidence.Failed
		return waiting && !r.AvailableAt.After(now)
	})
	slices.SortStableFunc(due, func(a, b *modelRow) int { return a.AvailableAt.Compare(b.AvailableAt) })
	for i, r := range due[:min(n, len(due))] {
		r.State, r.ClaimedAt = evidence.InFlight, now
		r.Attempts++
		if i < len(rows) && r.ID == 0 {
			r.ID = rows[i].ID
		}
		formatted = append(formatted, formatRow(r.Row))
	}
	return formatted
}

func (m *model) formatRows(rows []evidence.Row) (formatted []string) {
	for _, r := range rows {
		formatted = append(formatted, formatRow(r))
	}
	return formatted
}

func formatRow(r evidence.Row) string {
	return fmt.Sprintf("%d/%s/%d/%s", r.ID, r.Event.ID, r.Attempts, r.AvailableAt.Format("05.000"))
}

// randomKeeperCall is like randomCall for the operator's actions: list, requeue, discard,
// prune and replay.
func (m *model) randomKeeperCall(h *harness, rnd *rand.Rand, now time.Time, n int) (call, got, expected string) {
	poison := m.filterRows(func(r *modelRow) bool { return r.State == evidence.Poison })
	slices.SortFunc(poison, func(a, b *modelRow) int { return cmp.Compare(b.ID, a.ID) })
	gone := map[uuid.UUID]bool{}
	replayer, ok := h.Outbox.(evidence.Replayer)
	switch what := rnd.IntN(5); {
	case what == 4 && ok:
		since := now.Add(-time.Duration(rnd.IntN(60)) * time.Second)
		delivered := m.filterRows(func(r *modelRow) bool {
			return r.State == evidence.Delivered && !r.deliveredAt.Before(since) && r.deliveredAt.Before(now)
		})
		for _, r := range delivered {
			r.State, r.Attempts, r.AvailableAt = evidence.Pending, 0, now
		}
		replayed, err := replayer.Replay(h.Context(), since, now, len(m.rows))
		return "replay", fmt.Sprint(replayed, err), fmt.Sprint(len(delivered), nil)
	case what == 0:
		delivered := m.filterRows(func(r *modelRow) bool { return r.State == evidence.Delivered && r.deliveredAt.Before(now) })
		for _, r := range delivered {
			gone[r.Event.ID] = true
		}
		pruned, err := h.Prune(h.Context(), now, len(m.rows))
		call, got, expected = "prune", fmt.Sprint(pruned, err), fmt.Sprint(len(delivered), nil)
	case what == 1 || len(poison) == 0:
		var list []string
		for _, r := range poison[:min(n, len(poison))] {
			list = append(list, formatRow(r.Row))
		}
		rows, err := h.Poisoned(h.Context(), 0, n)
		return fmt.Sprint("poisoned ", n), fmt.Sprint(m.formatRows(rows), err), fmt.Sprint(list, nil)
	case what == 2:
		r := poison[rnd.IntN(len(poison))]
		r.State, r.Attempts, r.AvailableAt = evidence.Pending, 0, now
		return fmt.Sprint("requeue ", r.ID), fmt.Sprint(h.Requeue(h.Context(), r.ID, now)), fmt.Sprint(nil)
	default:
		r := poison[rnd.IntN(len(poison))]
		gone[r.Event.ID] = true
		call, got, expected = fmt.Sprint("discard ", r.ID), fmt.Sprint(h.Discard(h.Context(), r.ID)), fmt.Sprint(nil)
	}
	m.rows = slices.DeleteFunc(m.rows, func(r *modelRow) bool { return gone[r.Event.ID] })
	return call, got, expected
}
