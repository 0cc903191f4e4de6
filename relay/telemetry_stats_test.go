package relay_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r *rig) recordStats() {
	r.t.Helper()
	testkit.Succeeds(r.t, "record stats", r.Relay.RecordStats(r.t.Context()))
}

// history summarises a report as accepted/acked/rejected/expired/depth, with "-" for a gap.
func history(t testing.TB, rl *relay.Control, since time.Time, step time.Duration) string {
	t.Helper()
	report, err := rl.Stats(t.Context(), since, step)
	testkit.Succeeds(t, "stats", err)
	var cells []string
	for _, b := range report.Buckets {
		if v := b.Values; v == nil {
			cells = append(cells, "-")
		} else {
			cells = append(cells, fmt.Sprintf("%d/%d/%d/%d/%d", v.Accepted, v.Acked, v.Rejected, v.Expired, v.Depth))
		}
	}
	return strings.Join(cells, " ")
}

func TestStatsShowTrafficAndGaps(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.push(alpha, relaytest.Mail(alpha, beta), relaytest.Mail(alpha, beta), wire.PushItem{})
	testkit.Equal(t, "before it is stored", history(t, r.Relay, t0, 0), "2/0/1/0/2")
	r.recordStats()
	r.ack(beta, 1)
	testkit.Equal(t, "stored in part", history(t, r.Relay, t0, 0), "2/1/1/0/2")
	r.recordStats()
	r.Clock.Advance(time.Minute)
	r.recordStats()

	r.Clock.Advance(3 * time.Minute)
	stopped := relay.Detached(relay.Options{Store: r.Store, Now: r.Clock.Now})
	testkit.Succeeds(t, "record without a relay", stopped.RecordStats(t.Context()))
	testkit.Equal(t, "a stopped store", history(t, stopped, t0, 0), "2/1/1/0/2 0/0/0/0/1 - - -")
	r.restart()
	r.push(alpha, relaytest.Mail(alpha, beta))
	r.recordStats()
	testkit.Equal(t, "after a restart", history(t, r.Relay, t0, 0), "2/1/1/0/2 0/0/0/0/1 - - 1/0/0/0/2")
	testkit.Equal(t, "from inside a step", history(t, r.Relay, t0.Add(time.Minute), time.Hour), "1/0/0/0/2")

	r.Clock.Set(t0.Add(15 * day))
	r.sweep()
	r.recordStats()
	testkit.Equal(t, "by the day", history(t, r.Relay, t0, 0), "3/1/1/0/2"+strings.Repeat(" -", 14)+" 2/0/0/2/2")
	total := testkit.Must(r.Relay.Stats(t.Context(), t0, 0)).Total
	testkit.Equal(t, "total", fmt.Sprint(total.Values.Accepted, total.UpMinutes, total.Minutes, total.Values.DiskUsed > 0), fmt.Sprint(5, 4, 15*24*60+1, true))
}

func TestStatsCountOnceAfterAFailedWrite(t *testing.T) {
	t.Parallel()
	for _, fail := range []error{store.ErrFull, store.ErrUnknownOutcome} {
		st := &unreliableStore{}
		r := newRig(t, func(s *setup) { s.Wrap = func(inner store.Store) store.Store { st.Store = inner; return st } })
		alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
		r.push(alpha, relaytest.Mail(alpha, beta))
		st.fail = fail
		testkit.Equal(t, "the error", errors.Is(r.Relay.RecordStats(t.Context()), fail), true)
		r.Clock.Advance(time.Minute)
		testkit.Equal(t, fail.Error(), history(t, r.Relay, t0, 0), "1/0/0/0/1 0/0/0/0/1")
		r.recordStats()
		r.restart()
		testkit.Equal(t, "after "+fail.Error(), history(t, r.Relay, t0, 0), "1/0/0/0/1 0/0/0/0/1")
	}
}

func TestStatsWaitInMemoryWhileTheDiskIsFull(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	r.push(alpha, relaytest.Mail(alpha, beta))
	r.full.Store(true)
	r.recordStats()
	stopped := relay.Detached(relay.Options{Store: r.Store, Now: r.Clock.Now})
	testkit.Equal(t, "stored", history(t, stopped, t0, 0), "-")
	r.Clock.Advance(time.Minute)
	r.full.Store(false)
	r.recordStats()
	testkit.Equal(t, "stored later", history(t, stopped, t0, 0), "1/0/0/0/1 0/0/0/0/1")
}

func TestStatsSurviveClockJumps(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	for _, at := range []time.Time{t0, t0.AddDate(10, 0, 0), t0.AddDate(-10, 0, 0), t0, t0.Add(time.Minute)} {
		r.Clock.Set(at)
		r.push(alpha, relaytest.Mail(alpha, beta))
		r.recordStats()
	}
	testkit.Equal(t, "history", history(t, r.Relay, t0, 0), "2/0/0/0/4 1/0/0/0/5")
}

func TestStatsUnderConcurrentUse(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 10 {
				r.push(alpha, relaytest.Mail(alpha, beta))
				r.recordStats()
				if got, pushed := testkit.Must(r.Relay.Stats(t.Context(), t0, 0)).Total.Values.Accepted, r.Relay.Counts().Accepted; got > pushed {
					t.Errorf("got %d accepted; want at most %d", got, pushed)
				}
			}
		})
	}
	wg.Wait()
	r.restart()
	testkit.Equal(t, "history", history(t, r.Relay, t0, 0), "40/0/0/0/40")
}

func TestStatsRanges(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Clock.Advance(10*time.Minute + time.Second)
	for _, tt := range []struct {
		age, step time.Duration
		want      string // step and buckets, or part of the error
	}{
		{0, 0, "1m0s 1"}, {-30 * time.Second, 0, "1m0s 1"}, {time.Hour, 0, "5m0s 13"}, {day, 0, "1h0m0s 25"},
		{7 * day, 0, "6h0m0s 29"}, {30 * day, 0, "24h0m0s 31"}, {200 * 365 * day, 0, "24h0m0s 3000"}, {day, time.Minute, "1m0s 1441"},
		{-time.Hour, 0, "in the future"}, {day, -time.Hour, "divide a day"}, {day, 7 * time.Minute, "divide a day"}, {day, 90 * time.Second, "divide a day"},
		{3 * day, time.Minute, "whole hours"}, {365 * day, time.Hour, "more than 3000 rows"},
	} {
		report, err := r.Relay.Stats(t.Context(), r.Clock.Now().Add(-tt.age), tt.step)
		got := fmt.Sprint(time.Duration(report.StepSeconds)*time.Second, len(report.Buckets))
		if errors.Is(err, relay.ErrBadAction) {
			got = err.Error()
		}
		testkit.Contains(t, fmt.Sprint(tt.age, " in steps of ", tt.step), got, tt.want)
	}
}
