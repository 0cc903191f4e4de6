package host

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r *testRelay) revokeStolen(key wire.PublicKey) {
	testkit.Must(r.Relay.RevokeStolen(r.w.t.Context(), key, approver))
}

// withReport adds a report of thefts to the response to a lookup.
func withReport(response, report []byte) []byte {
	return fmt.Appendf(nil, `{"stolen":%s,%s`, report, bytes.TrimPrefix(response, []byte("{")))
}

// reportStolen makes the relay claim that h was stolen, with a report that key has signed.
func (r *testRelay) reportStolen(h *testHost, key wire.PrivateKey) {
	report := wire.SignThefts([]wire.Theft{{Key: h.Key(), RevokedAt: r.w.clock.Now()}}, key)
	r.on(http.MethodPost, lookupPath, altering(func(body []byte) []byte { return withReport(body, report) }))
}

// lanPairAtRelay returns two enrolled hosts that reach each other over the LAN, and a task from beta that is open on alpha.
func lanPairAtRelay(t *testing.T) (alpha, beta *testHost, task string) {
	alpha, beta = newWorld(t).pairedHosts(true)
	runRounds(alpha, beta)
	return alpha, beta, beta.assign(alpha)
}

func (h *testHost) wantPaused(name string, want bool) {
	t := h.w.t
	t.Helper()
	testkit.Equal(t, "paused", h.hasPaused(name), want)
	advice := "agentmbx peers resume " + name
	testkit.Equal(t, "doctor has the advice", strings.Contains(h.doctor().String(), advice), want)
	testkit.Equal(t, "status has the advice", strings.Contains(strings.Join(testkit.Must(h.Agent("owner").Status(t.Context())).Warnings, "\n"), advice), want)
}

func (h *testHost) resume(other *testHost) Resumption {
	return testkit.Must(h.Resume(h.w.t.Context(), other.Name()))
}

func TestStolenPeerIsPaused(t *testing.T) {
	for name, story := range map[string]func(r *testRelay, alpha, beta *testHost){
		"stolen": func(r *testRelay, _, beta *testHost) { r.revokeStolen(beta.Key()) },
		"revoked earlier": func(r *testRelay, alpha, beta *testHost) {
			r.revokeKey(beta.Key())
			alpha.lookUpPeers()
			alpha.wantPaused("beta", false)
			r.revokeStolen(beta.Key())
		},
		"rotated at the relay": func(r *testRelay, _, beta *testHost) {
			first := beta.Key()
			beta.rotateTimes(2)
			beta.tick()
			r.revokeStolen(first)
		},
		"rotated over the LAN": func(r *testRelay, alpha, beta *testHost) {
			r.revokeStolen(beta.Key())
			beta.rotateTimes(20)
			testkit.NoError(r.w.t, rotateAt(alpha, beta))
		},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta, waiting := lanPairAtRelay(t)
			story(alpha.w.relay, alpha, beta)
			secret := alpha.send(beta, "selected for the pass that learns of the theft")
			alpha.lanFailedTwice()
			alpha.lookUpPeers()
			alpha.wantPaused("beta", true)

			beta.rotate()
			later := beta.assign(alpha)
			alpha.reopen()
			alpha.wantOffered()
			m := testkit.Must(alpha.Agent("reviewer").Read(t.Context(), later))
			testkit.Equal(t, "marked", m.SenderPaused && m.SenderRemoved, true)
			testkit.Equal(t, "copies at the thief", beta.copiesOf(secret), 0)
			testkit.Equal(t, "cause", alpha.firstRoute(secret).Error, reasonPaused)
			testkit.Equal(t, "the thief's view of its task", beta.routeState(later), "handed-over")
			testkit.Equal(t, "alerts", strings.Count(strings.Join(alpha.alerts("owner"), "\n"), "Paused as stolen: beta"), 1)

			testkit.Equal(t, "resumption", alpha.resume(beta), Resumption{Released: 2})
			alpha.lookUpPeers()
			runRounds(alpha, beta)
			alpha.wantPaused("beta", false)
			alpha.wantOffered(waiting, later)
			wantConfirmedOnce(alpha, beta, secret)
			testkit.ErrorIs(t, "a second resume", errorOf(alpha.Resume(t.Context(), "beta")), errNotPaused)
		})
	}
}

func TestPauseOutlastsEveryDeadline(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	relayed := alpha.send(beta, "at the relay")
	alpha.tick()
	w.relay.intercept(requestLost)
	failing := alpha.send(beta, "with a backoff")
	alpha.tickHourlyFor(hostdb.OutboxLife - time.Hour)
	w.relay.reportStolen(beta, w.relay.Key)
	alpha.lookUpPeers()
	alpha.wantPaused("beta", true)
	queued := alpha.send(beta, "queued")
	testkit.Contains(t, "a wait", fmt.Sprint(alpha.Agent("builder").WaitUntilSent(t.Context(), queued, Wait{})), "stays queued")
	for range 17 {
		w.clock.Advance(simDay)
		alpha.tick()
	}
	testkit.EqualSlices(t, "alerts of the sender", alpha.alerts("builder"), nil)
	alpha.resume(beta)
	w.relay.intercept(requestLost) // a failure just after the pause must not end 72 hours
	runRounds(alpha)
	testkit.Equal(t, "state", alpha.routeState(queued), "queued")
	w.relay.intercept(nil)
	w.clock.Advance(time.Hour)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, relayed, failing, queued)
}

func TestOnlyANewSignedReportPauses(t *testing.T) {
	alpha, beta, task := lanPairAtRelay(t)
	r := alpha.w.relay
	r.reportStolen(beta, beta.self.Keyring().Key)
	alpha.lookUpPeers()
	alpha.wantPaused("beta", false)

	r.reportStolen(beta, r.Key)
	alpha.lookUpPeers()
	alpha.wantOffered()
	alpha.resume(beta)
	beta.rotate()
	runRounds(beta, alpha)
	alpha.wantOffered(task)
	alpha.wantHealthy()

	r.intercept(nil)
	r.revokeStolen(beta.Key())
	alpha.lookUpPeers()
	alpha.wantPaused("beta", true)
}

func TestResumeOutlastsARestoreOfTheRelay(t *testing.T) {
	alpha, beta, task := lanPairAtRelay(t)
	r, backup := alpha.w.relay, t.TempDir()+"/backup.db"
	restoreAlpha := alpha.snapshot()
	r.backup(backup)
	r.revokeStolen(beta.Key())
	alpha.lookUpPeers()
	alpha.resume(beta)
	alpha.w.clock.Advance(time.Hour)
	r.Stop()
	r.restoreFile(backup)
	r.Start()
	r.revokeStolen(beta.Key())
	alpha.lookUpPeers()
	alpha.wantOffered(task)

	restoreAlpha()
	alpha.lookUpPeers()
	alpha.wantOffered()
}

func TestStolenPeerCannotEscapeByLeaving(t *testing.T) {
	for _, leavesFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("before the report: ", leavesFirst), func(t *testing.T) {
			alpha, beta, task := lanPairAtRelay(t)
			leave := func() {
				testkit.Must(beta.Leave(t.Context(), true))
				runRounds(alpha)
			}
			if leavesFirst {
				leave()
				alpha.wantOffered(task)
			}
			alpha.w.relay.revokeStolen(beta.Key())
			alpha.lookUpPeers()
			if !leavesFirst {
				queued := alpha.send(beta, "queued")
				leave()
				testkit.Equal(t, "state", alpha.routeState(queued), "queued")
			}
			alpha.wantPaused("beta", true)
			alpha.wantOffered()

			testkit.Equal(t, "has left", alpha.resume(beta).Left, true)
			alpha.lookUpPeers()
			alpha.wantOffered(task)
			alpha.wantPeers()
		})
	}
}

func TestPauseOfAFormerPeerSparesItsSuccessor(t *testing.T) {
	alpha, beta, _ := lanPairAtRelay(t)
	testkit.Must(beta.Leave(t.Context(), false))
	runRounds(alpha)
	successor := alpha.w.host("beta")
	pair(alpha, successor, true)
	task := successor.assign(alpha)
	alpha.w.relay.revokeStolen(beta.Key())
	alpha.lookUpPeers()
	alpha.wantOffered(task)
	hasCheck(t, alpha.doctor(), LevelFail, "revoked", "the former peer beta")
	testkit.Equal(t, "doctor advises a removal", strings.Contains(alpha.doctor().String(), "peers remove"), false)
	wantConfirmedOnce(alpha, successor, alpha.assign(successor))
}

func TestRemovalMakesAPauseFinal(t *testing.T) {
	for _, hasLeft := range []bool{false, true} {
		t.Run(fmt.Sprint("has left: ", hasLeft), func(t *testing.T) {
			alpha, beta, task := lanPairAtRelay(t)
			if hasLeft {
				testkit.Must(beta.Leave(t.Context(), false))
				runRounds(alpha)
			}
			alpha.w.relay.revokeStolen(beta.Key())
			alpha.lookUpPeers()
			alpha.remove(beta)
			alpha.lookUpPeers()
			alpha.wantPaused("beta", false)
			testkit.ErrorIs(t, "resume", errorOf(alpha.Resume(t.Context(), "beta")), errNotPaused)
			alpha.wantWithheld(task)
			testkit.Equal(t, "marked as paused", testkit.Must(alpha.Agent("reviewer").Read(t.Context(), task)).SenderPaused, false)
		})
	}
}

func TestResumedMailReachesReadersThatHavePassedIt(t *testing.T) {
	alpha, beta, task := lanPairAtRelay(t)
	alpha.w.relay.revokeStolen(beta.Key())
	alpha.lookUpPeers()
	own, reviewer := alpha.send(alpha, "own"), alpha.Agent("reviewer")
	q := NextQuery{SkipAwaited: true, Cursor: &NextCursor{}}
	testkit.Equal(t, "first", testkit.Must(reviewer.Next(t.Context(), q)).ID, own)
	testkit.ErrorIs(t, "second", errorOf(reviewer.Next(t.Context(), q)), ErrNoMail)

	alpha.resume(beta)
	testkit.EqualSlices(t, "after the cursor", messageIDs(testkit.Must(reviewer.Inbox(t.Context(), InboxQuery{After: own, Limit: 9}))), []string{task})
	testkit.Equal(t, "after the resume", testkit.Must(reviewer.Next(t.Context(), q)).ID, task)
}

func TestPausedIntroducerChangesNoGroup(t *testing.T) {
	home, ann, bob := newGroup(t)
	home.w.relay.reportStolen(home, home.w.relay.Key)
	ann.lookUpPeers()
	home.w.relay.intercept(nil)
	cat := home.w.host("cat")
	home.remove(bob)
	home.introduce(cat)
	runRounds(home, ann)
	ann.wantPeers(bob, home)

	ann.resume(home)
	runRounds(ann, home)
	ann.wantPeers(cat, home)
}

func TestNewMemberPausesAThiefWhoHasRotated(t *testing.T) {
	home, ann, _ := newGroup(t)
	home.w.relay.revokeStolen(ann.Key())
	ann.rotate()
	testkit.NoError(t, rotateAt(home, ann))
	cat := home.w.host("cat")
	home.introduce(cat)
	cat.lookUpPeers()
	cat.wantPaused("ann", true)
}

func TestPausedPeerGetsNoResponseButCanStopItsTask(t *testing.T) {
	alpha, beta, task := lanPairAtRelay(t)
	alpha.w.relay.reportStolen(beta, alpha.w.relay.Key)
	alpha.lookUpPeers()
	testkit.NoError(t, beta.View().QueueStop(t.Context(), []string{task}))
	beta.tick()
	testkit.Equal(t, "responses", alpha.queryValue[int]("SELECT count(*) FROM facts WHERE name GLOB 'query *'"), 0)
	testkit.Contains(t, "a request for its mailboxes", fmt.Sprint(errorOf(alpha.View().PeerMailboxes(t.Context(), "beta", Wait{}))), "it is paused")
	testkit.Equal(t, "resumption", alpha.resume(beta), Resumption{})
	alpha.wantOffered()
}
