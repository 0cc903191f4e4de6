package health

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestEveryReportedKindWaitsForASuccess(t *testing.T) {
	for _, kind := range Kinds() {
		if kind == StatusUnreadable || kind == HeartbeatURL || kind == StoreFailing {
			continue // the Monitor reports these itself
		}
		want := 1
		if kind.NeverAlerts {
			want = 0
		}
		withRelay(t, func(r *fakeRelay) {
			r.Report(kind, "", errUnknown)
			r.Report(kind, "", errUnknown)
			r.wait(kind.AlertAfter + time.Minute)
			r = r.restart()
			r.wait(10 * time.Minute)
			testkit.Equal(t, kind.ID+": messages after a restart", len(r.stored)+len(r.direct), want)
			testkit.Equal(t, kind.ID+": unconfirmed alerts", len(r.Unconfirmed(r.readLedger(), nil)), want)
			r.Report(kind, "", nil)
			r.wait(20 * time.Second)
			testkit.Equal(t, kind.ID+": messages after a success", len(r.stored)+len(r.direct), 2*want)
		})
	}
}

// Whatever happens to the replicas, an alert is resolved only after a success or an
// acknowledgement that follows the failure, and either of those resolves it.
func TestGeneratedInterruptions(t *testing.T) {
	for seed := range uint64(60) {
		withRelay(t, func(r *fakeRelay) {
			random := rand.New(rand.NewPCG(seed, 1))
			kind := []*Kind{RequestFailing, JobFailing, PublicURLFailing, SchedulerFailing}[seed%4]
			replicas := []*fakeRelay{r}
			for range random.IntN(3) {
				replicas = append(replicas, r.startRelay(true))
			}
			for _, p := range replicas {
				p.Report(kind, "", nil) // too early to count
			}
			failed := replicas[random.IntN(len(replicas))]
			failed.Report(kind, "", errUnknown)
			failed.Report(kind, "", errUnknown)
			r.wait(25 * time.Second)
			for range 5 {
				switch i := random.IntN(len(replicas)); random.IntN(4) {
				case 0:
					replicas[i] = replicas[i].restart()
				case 1:
					replicas[i].EndAll(kind)
					replicas[0].follower, replicas[i].follower = replicas[i].follower, replicas[0].follower
				case 2:
					r.wait(kind.Expires / 2)
				}
				r.wait(time.Duration(random.IntN(200)) * time.Second)
			}
			failed.EndAll(kind)
			r.wait(7 * time.Minute)
			alert := kind.If(true).alertKey()
			r.wantMessages(fmt.Sprint("seed ", seed, " without a success"), alert)
			if p := replicas[random.IntN(len(replicas))]; random.IntN(2) == 0 {
				p.Report(kind, "", nil)
			} else {
				r.commit(Acknowledge(p.Unconfirmed(r.readLedger(), nil), time.Now()))
			}
			r.wait(2 * time.Minute)
			r.wantMessages(fmt.Sprint("seed ", seed, " at the end"), "resolved "+alert)
		})
	}
}

func TestReplicasThatRecoverTogetherResolveTheirAlert(t *testing.T) {
	withRelay(t, func(a *fakeRelay) {
		b := a.startRelay(true)
		for _, err := range []error{errUnknown, nil} {
			a.Report(RequestFailing, "push", err)
			b.Report(RequestFailing, "push", err)
			a.wait(2 * time.Minute)
		}
		a.wantMessages("after one success in each", "failing request-failing push", "resolved failing request-failing push")
	})
}

func TestOneSuccessEndsTheFailuresOfSeveralStarts(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		for range 3 {
			r = r.restart()
			r.Report(RequestFailing, "push", errUnknown)
			r.wait(time.Minute)
		}
		r.Report(RequestFailing, "push", nil)
		r.wait(20 * time.Second)
		r.wantMessages("after one push", "failing request-failing push", "resolved failing request-failing push")
	})
}

func TestDirectAlertOutlastsRestarts(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.storeErr = errUnknown
		for range 3 {
			r.wait(5 * time.Minute)
			r = r.restart()
		}
		r.wantMessages("during the outage", "failing store-failing")
		r.storeErr = nil
		for range 2 {
			r = r.restart()
			r.wait(5 * time.Minute)
		}
		r.wantMessages("after the repair", "resolved failing store-failing")
	})
}

func TestReportedAlertOfAnEarlierRelease(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		const alert = "failing request-failing push"
		r.ledger = fmt.Appendf(nil, `{"told":{%[1]q:%[2]q},"episodes":{%[1]q:{"id":"request-failing","subject":"push","since":%[2]q,"reported":true,"raised_by":"old"}}}`,
			alert, time.Now().UTC().Format(time.RFC3339))
		r = r.restart()
		r.wait(10 * time.Minute)
		r.wantMessages("after the upgrade")
		r.Report(RequestFailing, "push", nil)
		r.wait(time.Minute)
		r.wantMessages("after a push", "resolved "+alert)
	})
}

func TestTwoSingleFailuresAreNoOutage(t *testing.T) {
	for _, kind := range []*Kind{PublicURLFailing, RequestFailing, JobFailing} {
		for gap := time.Second; gap < 2*quietTime; gap += 7 * time.Second {
			withRelay(t, func(r *fakeRelay) {
				for range 2 {
					r.Report(kind, "", errUnknown)
					r.wait(retryEvery)
					r.Report(kind, "", nil)
					r.wait(gap)
				}
				r.wait(2 * quietTime)
				r.wantMessages(fmt.Sprint(kind.ID, " with a gap of ", gap))
			})
		}
	}
}
