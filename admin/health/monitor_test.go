package health

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

var errUnknown = errors.New("a gremlin ate /var/lib/relay/relay.db")

// An error that no code knows raises a condition. The probe of the store does not end it,
// and neither does the success of another operation.
func TestOnlyItsOwnSuccessEndsAFailure(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.Observe(fault.Request, "push", errUnknown)
		r.Observe(fault.Request, "pull", nil)
		r.wait(10 * time.Minute)
		r.wantActive("after many probes", RequestFailing)
		if len(r.stored) != 1 || r.stored[0].Kind != "failing" || !strings.Contains(r.stored[0].Text, "a gremlin ate relay.db") || r.pings != 1 {
			t.Errorf("got the alerts %+v and %d pings; want one alert without a path, and only the first ping", r.stored, r.pings)
		}

		r.storeErr = errors.New("an outage")
		r.wait(time.Minute)
		r.storeErr = nil
		r.wait(10 * time.Second)
		r.wantActive("after an unrelated outage", RequestFailing)

		r.Observe(fault.Request, "push", nil)
		r.wait(2 * time.Second)
		r.wantActive("after a push")
		if r.pings != 2 {
			t.Errorf("got %d pings; want another once it is healthy", r.pings)
		}
	})
}

// While the store fails, its alert is sent without it, and the failures that it causes
// neither alert nor outlast it. The relay log gets the whole episode afterwards.
func TestFailingStore(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.storeErr = errors.New("input/output error")
		for range 60 {
			r.Observe(fault.Request, "push", r.storeErr)
			r.Observe(fault.Background, "save the rejections", r.storeErr)
			r.wait(time.Second)
		}
		r.wantActive("during the fault", StoreFailing)
		r.storeErr = nil
		r.wait(retryEvery)
		r.wantActive("after the repair")
		if len(r.stored) != 0 || len(r.direct) != 1 || !strings.Contains(r.direct[0].Text, "input/output error") {
			t.Errorf("got the stored alerts %+v and the direct ones %+v; want one direct alert with the cause", r.stored, r.direct)
		}
		if len(r.changes) != 2 || r.changes[0].Kind != StoreFailing || r.changes[1].Ended.IsZero() {
			t.Errorf("got the changes %+v; want the beginning and the end", r.changes)
		}
		if n := strings.Count(r.log.String(), "\n"); n > 12 {
			t.Errorf("got %d log lines for 120 failures:\n%s", n, &r.log)
		}
	})
}

func TestHangingStore(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		hang := make(chan struct{})
		r.hang = hang
		r.wait(80 * time.Second)
		r.wantActive("during the fault", StoreFailing)
		if len(r.direct) != 1 {
			t.Errorf("got the alerts %+v; want one", r.direct)
		}
		r.hang = nil
		close(hang)
		r.wait(retryEvery)
		r.wantActive("after the repair")
	})
}

// A full disk has its own condition, so the requests that it refuses leave none behind.
func TestFullDiskExplainsItsFailures(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.Observe(fault.Request, "push", store.ErrFull)
		r.wait(time.Minute)
		r.wantActive("while the store does not know that it is full", RequestFailing)
		r.full = true
		r.wait(retryEvery)
		r.wantActive("once it does")
	})
}

func TestInterruptionsAreNoFailures(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		for _, err := range []error{context.Canceled, store.ErrClosed, store.ErrNotLeader} {
			r.Report(JobFailing, "disk", fmt.Errorf("run: %w", err))
		}
		r.wantActive("after interruptions")
	})
}

func TestFailureThatNothingRetriesExpires(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.Observe(fault.Request, "rotate", errUnknown)
		r.wait(59 * time.Minute)
		r.wantActive("after 59 minutes", RequestFailing)
		r.wait(2 * time.Minute)
		r.wantActive("after an hour")
	})
}

// A declaration is all that a condition needs to be recorded, to alert once and to be resolved.
// A follower leaves shared ones to the leader. With a working channel, only a critical one stops
// the heartbeat.
func TestEveryKindIsRecordedAndAlerts(t *testing.T) {
	for _, kind := range append(Kinds(), &Kind{ID: "new", Severity: Warning, Summary: "it is new", Next: "look", Alert: "degraded"}) {
		for _, follower := range []bool{false, true} {
			withRelay(t, func(r *fakeRelay) {
				if kind == StatusUnreadable || kind == HeartbeatURL || kind == StoreFailing {
					return // the Monitor reports these itself
				}
				r.found, r.follower = []Condition{kind.If(true)}, follower
				r.wait(kind.AlertAfter + 5*time.Minute)
				alerts, pings := len(r.stored)+len(r.direct), r.pings
				r.found, r.follower = nil, follower && kind.Shared
				r.wait(3 * time.Minute)
				want := 1
				if kind.Shared && follower {
					want = 0
				}
				wantAlerts := want
				if kind.NeverAlerts {
					wantAlerts = 0
				}
				resolved := len(r.stored) + len(r.direct) - alerts
				if len(r.changes) != 2*want || alerts != wantAlerts || resolved != wantAlerts || (pings > 1) != (kind.Severity != Critical) {
					t.Errorf("%s, follower %v: got %d changes, %d alerts, %d resolved and %d pings; want %d episode and %d alert", kind.ID, follower, len(r.changes), alerts, resolved, pings, want, wantAlerts)
				}
			})
		}
	}
}

func TestNewLeaderRecordsSharedConditions(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.found, r.follower = []Condition{NoBucket.If(true)}, true
		r.wait(time.Minute)
		r.follower = false
		r.wait(time.Minute)
		if len(r.changes) != 1 || len(r.stored) != 1 {
			t.Errorf("got the changes %+v and the alerts %+v; want one of each", r.changes, r.stored)
		}
	})
}

// For any sequence of outcomes, a condition is active exactly while the last outcome is a
// failure, its beginnings and ends alternate at a bounded rate, and a fault that lasts or
// keeps returning alerts. Alerts and resolutions alternate, and their number is bounded.
func TestGeneratedOutcomes(t *testing.T) {
	for seed := range uint64(100) {
		withRelay(t, func(r *fakeRelay) {
			random := rand.New(rand.NewPCG(seed, 0))
			failRate, longestPause := random.Float64(), 1+random.IntN(40_000)
			began := time.Now()
			var lastFailure time.Time
			mustAlert, hasReturned := false, false
			for range 60 {
				var err error
				if random.Float64() < failRate {
					err = errUnknown
					since := time.Since(lastFailure)
					lasts := len(r.Reported()) > 0
					if since >= alertDelay && since < quietTime {
						mustAlert = mustAlert || lasts || hasReturned
					}
					if !lasts {
						hasReturned = since < quietTime
					}
					lastFailure = time.Now()
				}
				r.Report(JobFailing, "disk", err)
				if active := len(r.Reported()) > 0; active != (err != nil) {
					t.Fatalf("seed %d: got active %v after the outcome %v", seed, active, err)
				}
				r.wait(time.Duration(random.IntN(longestPause)) * time.Millisecond)
			}
			r.Report(JobFailing, "disk", nil)
			most := 4 * (int(time.Since(began)/quietTime) + 1)
			r.wait(time.Hour + 2*quietTime)
			for i, c := range r.changes {
				if c.Ended.IsZero() != (i%2 == 0) {
					t.Fatalf("seed %d: change %d is out of turn: %+v", seed, i, r.changes)
				}
			}
			if n := len(r.changes); n%2 != 0 || n > most || (n == 0) != lastFailure.IsZero() {
				t.Errorf("seed %d: got %d changes; want pairs for the failures, and at most %d", seed, n, most)
			}
			for i, a := range r.stored {
				if (a.Kind == "resolved") != (i%2 == 1) {
					t.Fatalf("seed %d: message %d is out of turn: %+v", seed, i, r.stored)
				}
			}
			missed := mustAlert && len(r.stored) == 0
			if n := len(r.stored); missed || n%2 != 0 || n > 8 {
				t.Errorf("seed %d: got %+v; want at most 4 alerts, each resolved", seed, r.stored)
			}
		})
	}
}
