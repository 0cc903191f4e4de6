package host

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestEarlyLeaveLeavesNoDeadMember(t *testing.T) {
	for name, beforeLeaving := range map[string]func(home, job *testHost){
		"before the introducer has seen it": func(_, _ *testHost) {},
		"before it has the reply":           func(home, _ *testHost) { home.tick() },
		"before the members know it":        func(home, job *testHost) { runRounds(home, job) },
		"with a clock that is behind": func(home, job *testHost) {
			home.w.clock.Advance(time.Hour)
			home.tick()
			job.ahead.Store(-5000)
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, ann, bob := newGroup(t)
			job := home.newPendingJob()
			beforeLeaving(home, job)
			admitted := home.count("peers") == 3
			d := job.wantLeave(false, EnrolmentEnded)
			if admitted {
				testkit.EqualSlices(t, "hosts whose owners must remove it", d.NotNotified, nil)
			}
			runRounds(ann, home, bob)
			wantGroup(home, ann, bob)
			for _, h := range []*testHost{home, ann, bob} {
				testkit.Equal(t, "warnings at "+h.Name(), len(checksOf(h.doctor(), LevelWarn, "group")), 0)
			}
		})
	}
}

// A relay that has lost a member's sender list lets the notice through.
func TestNoticeBeforeTheListLeavesNoDeadMember(t *testing.T) {
	home, ann, bob := newGroup(t)
	job := home.newPendingJob()
	notice := job.newLeaveNotice(Peer{Name: "ann"}).envelope
	sealed := testkit.Must(wire.Seal(notice, ann.self.Keyring().Enc.Public(), job.self.Keyring().Key, "job"))
	home.w.relay.plant(ann, wire.KindEnvelope, notice.ID, job.Key(), sealed)
	home.tick()
	job.wantLeave(false, EnrolmentEnded)
	runRounds(ann)
	ann.wantPeers(home, bob, job)
	runRounds(home, ann, bob)
	wantGroup(home, ann, bob)
	testkit.Equal(t, "quarantined", ann.count("quarantine"), 0)
	testkit.EqualSlices(t, "alerts", ann.openAlerts(), nil)
}

// The job's notice and its last request fall between any two requests of the introducer that admits it.
//
//test:slow gate
func TestLeaveDuringAdmissionLeavesNoDeadMember(t *testing.T) {
	const positions = 12
	for notice := range positions {
		for end := notice; end < positions; end++ {
			t.Run(fmt.Sprint(notice, "-", end), func(t *testing.T) {
				w := newWorld(t)
				home, ann := w.host("home"), w.host("ann")
				home.introduce(ann) // the relay now refuses mail from other hosts
				job := home.newPendingJob()
				if requests := leaveDuringTick(home, job, notice, end); requests > positions {
					t.Errorf("a tick makes %d requests: raise the number of positions", requests)
				}
				for range 2 {
					w.clock.Advance(time.Second)
					home.tick()
				}
				runRounds(ann, home)
				wantGroup(home, ann)
				testkit.Equal(t, "quarantined", home.count("quarantine"), 0)
			})
		}
	}
}

// leaveDuringTick runs a tick of home, and returns the number of its requests. Just before the request
// with the index notice, job starts to leave. It ends its enrolment just before the one with the index end.
func leaveDuringTick(home, job *testHost, notice, end int) (requests int) {
	var jobRuns, hasPaused atomic.Bool
	paused, resume, left := make(chan struct{}), make(chan struct{}), make(chan error)
	home.w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		defer relay.ServeHTTP(out, in)
		if jobRuns.Load() {
			if in.URL.Path == "/v2/relay/leave" && !hasPaused.Swap(true) {
				close(paused)
				<-resume
			}
			return
		}
		jobRuns.Store(true)
		defer jobRuns.Store(false)
		if requests == notice {
			go func() {
				_, err := job.Leave(context.Background(), false)
				left <- err
			}()
			<-paused
		}
		if requests == end {
			close(resume)
			if err := <-left; err != nil {
				home.w.t.Errorf("leave: %v", err)
			}
		}
		requests++
	})
	home.tick()
	if notice < requests && requests <= end { // the tick was shorter this time
		jobRuns.Store(true)
		close(resume)
		testkit.NoError(home.w.t, <-left)
	} else if requests <= notice {
		jobRuns.Store(true)
		hasPaused.Store(true)
		job.wantLeave(false, EnrolmentEnded)
	}
	jobRuns.Store(true)
	job.wantEnrolledAtRelay(false)
	return requests
}

// A job may send its mail and leave before the introducer has published its pairing reply. That mail must still arrive.
func TestMailOfAJobThatLeftBeforeTheReplyArrives(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	job := home.newPendingJob()
	job.send(home, "report")
	var offers atomic.Int64
	w.relay.on("POST", "/v2/relay/pairing/offers", func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if offers.Add(1) == 2 { // it has the reply
			job.tick()
			job.wantLeave(false, EnrolmentEnded)
		}
		relay.ServeHTTP(out, in)
	})
	for range 3 {
		home.tick()
		w.clock.Advance(time.Second)
	}
	job.wantEnrolledAtRelay(false)
	home.wantPeers()
	testkit.Equal(t, "open mail", len(testkit.Must(home.Inbox(t.Context(), "reviewer", "", false, 10))), 1)
}

func TestRestoredRelayWithdrawsNoMember(t *testing.T) {
	w := newWorld(t)
	home, laptop := w.host("home"), w.host("laptop")
	link := home.linkWith(LinkOptions{GroupUses: 2})
	restore := w.relay.snapshot()
	laptop.useLink(link)
	home.tick()
	restore()
	home.tickHourlyFor(2 * time.Hour)
	home.wantPeers(laptop)
}

func TestInterruptedJoinRemembersItsRequest(t *testing.T) {
	w := newWorld(t)
	home, job := w.host("home"), w.host("job")
	link := home.linkWith(LinkOptions{GroupUses: 1})
	ctx, interrupt := context.WithCancel(t.Context())
	w.relay.on("POST", "/v2/relay/pairing/requests", func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		interrupt()
		relay.ServeHTTP(out, in)
	})
	_, err := job.JoinLink(ctx, link)
	testkit.ErrorIs(t, "the join", err, context.Canceled)
	home.tick()
	home.wantPeers(job)
	job.wantLeave(false, EnrolmentEnded)
	home.tick()
	home.wantPeers()
}

func TestJobThatStopsItsTaskAndLeavesCausesNoAlert(t *testing.T) {
	for name, beforeLeaving := range map[string]func(job, worker *testHost){
		"leave sends the stop":      func(_, _ *testHost) {},
		"the reply is at the relay": func(job, worker *testHost) { job.tick(); worker.tick(); worker.tick() },
		"the reply has arrived":     func(job, worker *testHost) { runRounds(job, worker) },
	} {
		t.Run(name, func(t *testing.T) {
			home, job, worker := newGroup(t)
			id := job.sendByRelay(worker, "task")
			testkit.NoError(t, job.View().QueueStop(t.Context(), []string{id}))
			beforeLeaving(job, worker)
			job.wantLeave(false, EnrolmentEnded)
			runRounds(worker, home)
			wantGroup(home, worker)
			testkit.Equal(t, "the task's ack", testkit.Must(worker.Agent("reviewer").Read(t.Context(), id)).Did, hostdb.StoppedBySender)
			testkit.Equal(t, "open mail", len(testkit.Must(worker.Inbox(t.Context(), "reviewer", "", false, 10))), 0)
			testkit.Equal(t, "warnings", len(checksOf(worker.doctor(), LevelWarn, "sending")), 0)
		})
	}
}

func TestLeaveLooksUpManyKeysAtOnce(t *testing.T) {
	w := newWorld(t)
	home, members := w.host("home"), []*testHost{}
	for i := range 10 {
		members = append(members, w.host(fmt.Sprint("m", i)))
	}
	home.introduce(members...)
	var lookups atomic.Int64
	together := make(chan struct{})
	w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if strings.Contains(in.URL.Path, "enc-key") && in.Method == "GET" {
			if lookups.Add(1) == int64(len(members)) {
				close(together)
			}
			select {
			case <-together:
			case <-in.Context().Done():
			}
		}
		relay.ServeHTTP(out, in)
	})
	testkit.EqualSlices(t, "not notified", members[0].wantLeave(false, EnrolmentEnded).NotNotified, nil)
	testkit.Equal(t, "lookups", lookups.Load(), int64(len(members)))
	members[1].tick()
	testkit.Equal(t, "peers of a member", members[1].count("peers"), len(members)-1)
}

func TestLeaveJustAfterAPeersRotation(t *testing.T) {
	home, job, bob := newGroup(t)
	job.tick()
	home.rotate()
	home.tick()
	testkit.EqualSlices(t, "not notified", job.wantLeave(false, EnrolmentEnded).NotNotified, nil)
	runRounds(home, bob)
	wantGroup(home, bob)
}
