package host

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestJobsWaitForAFreeSlot(t *testing.T) {
	home, link := newJobHome(t, 2)
	first, second := home.admit(link), home.admit(link)
	testkit.Equal(t, "name", first.Name(), wire.JobName(first.Key()))
	testkit.Equal(t, "deadline", testkit.Must(home.Peers(t.Context()))[0].Deadline, first.deadline)
	third := home.w.newJob(link, jobLife)
	third.wantAdvanceError(ErrLinkBusy, "")
	home.tick()
	home.wantJobs(first, second)

	first.finish(home)
	testkit.Equal(t, "confirmed before the host has run", third.advance(), false)
	home.tick()
	testkit.Equal(t, "confirmed", third.advance(), true)
	home.wantJobs(second, third)
	home.wantQuiet()
}

func TestReplayedJobRequestAdmitsNobody(t *testing.T) {
	const pairedBefore = "it has been paired before"
	for name, c := range map[string]struct {
		end    func(home *testHost, job *testJob)
		reason string
	}{
		"after leaving": {func(home *testHost, job *testJob) { job.finish(home) }, pairedBefore},
		"after removal": {func(home *testHost, job *testJob) { home.remove(job.testHost) }, pairedBefore},
		"after the deadline": {func(home *testHost, job *testJob) {
			home.w.clock.Set(job.deadline)
			home.tickTwice()
		}, "its deadline has passed"},
		"after the clock was set back": {func(home *testHost, job *testJob) {
			home.ahead.Store(jobLife.Milliseconds())
			home.opts.RelayURL = ""
			home.reopen()
			home.tickTwice()
			home.ahead.Store(0)
			home.opts.RelayURL = home.w.relay.url
			home.reopen()
		}, pairedBefore},
		"after very many departures": {func(home *testHost, job *testJob) {
			job.finish(home)
			home.w.clock.Advance(time.Second)
			home.addUnpairedKeys(maxUnpairedKeys)
		}, pairedBefore},
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 1)
			job := home.admit(link)
			c.end(home, job)
			home.tickTwice()
			home.wantJobs()
			home.w.relay.inSlot(0, job.request())
			home.tickTwice()
			home.wantJobs() // the slot still has the reply to this request

			home.w.relay.intercept(nil)
			home.admit(link).finish(home)
			home.w.relay.inSlot(0, job.request())
			home.tickTwice()
			home.wantJobs()
			home.wantRefusal(c.reason)
			testkit.Equal(t, "logged refusals", home.auditCount("peer.refused"), 1)
		})
	}
}

// maxUnpairedKeys is the constant of that name in hostdb.
const maxUnpairedKeys = 10_000

// addUnpairedKeys stores the keys of n jobs that have just left.
func (h *testHost) addUnpairedKeys(n int) {
	h.sql(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)
		INSERT INTO facts (name, value) SELECT 'unpaired key job-' || i || ' key', ? FROM n`, n, fmt.Sprint(h.now().UnixMilli()))
}

func TestKeysOfJobsAreForgottenOnceTheyCannotBeReplayed(t *testing.T) {
	home, link := newJobHome(t, 1)
	const keys = "facts WHERE name GLOB 'unpaired key *'"
	home.addUnpairedKeys(maxUnpairedKeys + 5)
	home.w.clock.Advance(wire.MaxJobLife + 2*wire.HopSkew)
	home.admit(link).finish(home)
	testkit.Equal(t, "keys while the longest deadline may not have passed", home.count(keys), maxUnpairedKeys+6)
	home.w.clock.Advance(wire.MaxJobLife)
	home.admit(link).finish(home)
	testkit.Equal(t, "keys afterwards", home.count(keys), maxUnpairedKeys)
}

func TestJobRequestIsRefused(t *testing.T) {
	const (
		forged      = "not made with the link"
		badDeadline = "its deadline has passed, or is more than a day away"
		notAJob     = "only a job can use the link"
	)
	until := func(d time.Duration) func(wire.LinkKey) wire.PairRequest {
		return func(k wire.LinkKey) wire.PairRequest { return k.JobRequest(newHostKey(), t0.Add(d)) }
	}
	changed := func(change func(*wire.PairRequest)) func(wire.LinkKey) wire.PairRequest {
		return func(k wire.LinkKey) wire.PairRequest {
			q := until(jobLife)(k)
			change(&q)
			return q
		}
	}
	for name, c := range map[string]struct {
		request func(wire.LinkKey) wire.PairRequest
		reason  string
	}{
		"a later deadline":   {changed(func(q *wire.PairRequest) { q.Deadline++ }), forged},
		"a removed deadline": {changed(func(q *wire.PairRequest) { q.Deadline = 0 }), forged},
		"another key": {changed(func(q *wire.PairRequest) {
			q.HostKey = newHostKey()
			q.Host = wire.JobName(q.HostKey)
		}), forged},
		"another link":               {func(k wire.LinkKey) wire.PairRequest { return until(jobLife)(k.ForRetry()) }, forged},
		"a deadline in the past":     {until(-time.Second), badDeadline},
		"a deadline that is now":     {until(0), badDeadline},
		"a deadline that is too far": {until(wire.MaxJobLife + 2*wire.HopSkew + time.Second), badDeadline},
		"no deadline": {func(k wire.LinkKey) wire.PairRequest {
			key := newHostKey()
			return k.Request(wire.JobName(key), key)
		}, badDeadline},
		"a chosen name":      {func(k wire.LinkKey) wire.PairRequest { return k.Request("laptop", newHostKey()) }, notAJob},
		"another job's name": {func(k wire.LinkKey) wire.PairRequest { return k.Request(wire.JobName(newHostKey()), newHostKey()) }, notAJob},
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 1)
			home.w.relay.inSlot(0, c.request(home.keyOf(link)))
			home.tick()
			home.wantJobs()
			home.wantRefusal(c.reason)
			home.w.relay.intercept(nil)
			home.wantJobs(home.admit(link))
			home.wantQuiet()
		})
	}
}

func TestJobWithAClockThatIsAheadIsPairedForADayAtMost(t *testing.T) {
	home, link := newJobHome(t, 1)
	home.w.relay.inSlot(0, home.keyOf(link).JobRequest(newHostKey(), t0.Add(wire.MaxJobLife+wire.HopSkew)))
	home.tick()
	testkit.Equal(t, "deadline", testkit.Must(home.Peers(t.Context()))[0].Deadline, t0.Add(wire.MaxJobLife))
}

func TestRelayCannotExceedTheSlotsOfAJobLink(t *testing.T) {
	const slots = 2
	home, link := newJobHome(t, slots)
	key := home.keyOf(link)
	home.w.relay.editSlots(func(offered []wire.PairSlot) (edited []wire.PairSlot) {
		for i := range 3 * slots {
			repeated, invented := offered[i%slots], offered[0]
			invented.ID = key.ForUse(slots + 1 + i).SlotID()
			edited = append(edited, repeated, invented)
		}
		for i := range edited {
			edited[i].Reply, edited[i].Request = wire.PairReply{}, key.JobRequest(newHostKey(), t0.Add(jobLife))
		}
		return edited
	})
	for range 3 {
		home.tickTwice()
		testkit.Equal(t, "peers", home.count("peers"), slots)
	}
}

func TestJobTakesOnlyOneSlot(t *testing.T) {
	home, link := newJobHome(t, 2)
	job := home.admit(link)
	for _, q := range []wire.PairRequest{job.request(), job.use.key.JobRequest(job.Key(), t0.Add(wire.MaxJobLife))} {
		home.w.relay.inSlot(1, q)
		home.tickTwice()
		testkit.EqualSlices(t, "the link's jobs", home.links()[0].Jobs, []string{job.Name()})
		testkit.Equal(t, "deadline", testkit.Must(home.Peers(t.Context()))[0].Deadline, job.deadline)
	}
	home.w.relay.intercept(nil)
	home.wantJobs(job, home.admit(link))
}

func TestJobGetsOnlyMailForItsAddress(t *testing.T) {
	home, link := newJobHome(t, 1)
	job := home.admit(link)
	testkit.NoError(t, job.AddMailbox(t.Context(), "tester", []string{"test"}))
	_, err := home.Send(t.Context(), Draft{To: []string{"tester"}, Subject: "s"})
	testkit.ErrorIs(t, "a bare name while the job is the only peer", err, ErrNoPeer)

	laptop := home.w.host("laptop")
	pair(home, laptop, false)
	for to, want := range map[string]string{"*": "laptop", "role:test": "laptop", "tester": "laptop", "tester@" + job.Name(): job.Name()} {
		sent := testkit.Must(home.Send(t.Context(), Draft{To: []string{to}, Subject: "s"}))
		testkit.EqualSlices(t, "hosts for "+to, sent.Hosts, []string{want})
	}
	home.tick()
	testkit.Equal(t, "received by the job", job.tick().Relay.Received, 1)
}

func TestJobIsInNoGroup(t *testing.T) {
	home, ann, bob := newGroup(t)
	job := home.admit(home.jobLink(1, nil))
	carl := home.w.host("carl")
	home.introduce(carl)
	runRounds(home, ann, bob, carl, job.testHost)
	job.wantPeers(home)
	ann.wantPeers(home, bob, carl)
	testkit.Equal(t, "members", len(home.groups().Own.Members), 3)
	testkit.Equal(t, "groups of the job", job.count("facts WHERE name = 'groups'"), 0)

	job.pin(ann, deadAddr)
	job.send(ann, "task")
	testkit.Equal(t, "accepted for a member", job.tick().Relay.Accepted, 0)
}

func TestJobIsUnpairedOnlyAfterTheQueueWasRead(t *testing.T) {
	for name, obstruct := range map[string]func(r *testRelay){
		"the host is offline": nil,
		"the relay is down":   func(r *testRelay) { r.intercept(requestLost) },
		"pulls fail":          func(r *testRelay) { r.on(http.MethodGet, itemsPath, requestLost) },
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 1)
			w, job := home.w, home.admit(link)
			task := job.submit(home)
			w.clock.Advance(2 * jobLife)
			testkit.Equal(t, "jobs that the sweep has ended", w.relay.sweep().JobsEnded, 1)
			if obstruct != nil {
				obstruct(w.relay)
				home.tickHourlyFor(day)
				home.wantJobs(job)
				home.reopen()
				home.tickTwice()
				home.wantJobs(job)
				w.relay.intercept(nil)
				w.clock.Advance(time.Hour)
			}
			home.tickTwice()
			home.wantJobs()
			home.wantOffered(task)
			testkit.Equal(t, "the reply is not sent", home.replyTo(task).NotSent, true)
			home.wantQuiet()
		})
	}
}

func TestJobIsUnpairedOnlyAfterTheLastPage(t *testing.T) {
	home, link := newJobHome(t, 1)
	w, job := home.w, home.admit(link)
	limits := w.relay.Limits
	limits.MaxPull = 1
	w.relay.Relay.SetLimits(limits)
	job.sendMany(home, maxPages+2)
	job.runOnce()
	w.clock.Advance(2 * jobLife)
	testkit.Equal(t, "received in the first tick", home.tick().Relay.Received, maxPages)
	home.wantJobs(job)
	home.tickTwice()
	home.wantJobs()
	testkit.Equal(t, "delivered", home.inbox(), maxPages+2)
	testkit.Equal(t, "quarantined", home.count("quarantine"), 0)
}

func TestJobThatLeavesWithoutANoticeFreesItsSlot(t *testing.T) {
	home, link := newJobHome(t, 1)
	job := home.w.newJob(link, jobLife)
	job.advance()
	home.tick()
	home.wantJobs(job)
	job.wantLeave(false, EnrolmentEnded) // it has not fetched the reply, so it has no peer to notify
	testkit.Equal(t, "items for the host", home.w.relay.queued(home), 0)
	home.tickTwice()
	home.wantJobs()
	home.tick()
	home.wantJobs(home.admit(link))
	home.wantQuiet()
}

func TestMailForAKilledJobRaisesNoAlert(t *testing.T) {
	for name, end := range map[string]func(home *testHost, job *testJob){
		"the expiry notice comes first": func(home *testHost, job *testJob) {
			home.w.relay.sweep()
			testkit.Equal(home.w.t, "notices", home.relayPassOnly().Notices, 1)
			home.wantJobs(job)
			home.wantQuiet()
		},
		"the unpairing comes first": func(home *testHost, _ *testJob) {
			home.tickTwice()
			home.wantJobs()
			home.w.relay.sweep()
		},
		"more mail is queued after the sweep": func(home *testHost, job *testJob) {
			home.w.relay.sweep()
			home.send(job.testHost, "late")
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 1)
			job := home.admit(link)
			task := job.submit(home)
			home.tick()
			home.send(job.testHost, "received, but never acked")
			runRounds(home, job.testHost)
			home.replyTo(task)
			testkit.Equal(t, "accepted", home.tick().Relay.Accepted, 1)
			home.w.clock.Set(job.deadline.Add(time.Second))
			end(home, job)
			home.tickTwice()
			home.wantJobs()
			testkit.Equal(t, "items for the job", home.w.relay.queued(job.testHost), 0)
			home.wantQuiet()
			home.tickHourlyFor(time.Hour)
			home.w.clock.Advance(20 * day)
			home.tickTwice()
			home.wantQuiet()
			home.prune(day)
			testkit.Equal(t, "messages after a prune", home.count("messages"), 0)
		})
	}
}

func TestRevokedJobEndsAtItsDeadline(t *testing.T) {
	home, link := newJobHome(t, 1)
	job := home.admit(link)
	home.w.relay.revokeKey(job.Key())
	home.lookUpPeers()
	testkit.EqualSlices(t, "alerts", home.openAlerts(), []string{"Revoked at the relay: " + job.Name()})
	home.tickHourlyFor(2 * jobLife)
	home.tickTwice()
	home.wantJobs()
	noCheck(t, home.doctor(), LevelFail, "revoked")
	home.wantJobs(home.admit(link))
}

func TestPausedJobEndsAndItsMailStaysWithheld(t *testing.T) {
	home, link := newJobHome(t, 1)
	job := home.admit(link)
	task := job.submit(home)
	home.tick()
	home.w.relay.revokeStolen(job.Key())
	home.lookUpPeers()
	home.wantPaused(job.Name(), true)
	home.tickHourlyFor(2 * jobLife)
	home.tickTwice()
	home.wantJobs()
	home.wantPaused(job.Name(), true)
	home.wantOffered()
	home.w.newJob(link, jobLife).wantAdvanceError(ErrInviteRefused, "revoked") // the thief may have the link

	testkit.Equal(t, "the resumption", home.resume(job.testHost), Resumption{Released: 1, Left: true})
	home.wantOffered(task)
	home.wantJobs()
}

func TestJobCannotRotateItsKey(t *testing.T) {
	home, link := newJobHome(t, 1)
	job := home.admit(link)
	first := job.Key()
	job.rotate()
	job.tick()
	testkit.Equal(t, "the relay has the new key", home.w.relay.live(job.Key()), false)
	result, err := home.db.WriteValue(t.Context(), func(t *hostdb.Tx) (string, error) { return home.rotatePeer(t, job.records()[0]) })
	testkit.Equal(t, "the host's result", testkit.Must(result, err), "rejected:a job cannot rotate its key")
	testkit.Equal(t, "the job's key at the host", testkit.Must(home.Peers(t.Context()))[0].Fingerprint, first.Fingerprint())
	home.w.clock.Set(job.deadline)
	home.tickTwice()
	home.wantJobs()
}

func TestJobWithAMalformedDeadlineEnds(t *testing.T) {
	home, link := newJobHome(t, 1)
	home.admit(link)
	home.damageFact("origin job-*", "{")
	home.tickTwice()
	home.wantJobs()
}

func TestJobRejectsAForgedReply(t *testing.T) {
	for name, forge := range map[string]func(job *testJob) wire.PairReply{
		"another link": func(job *testJob) wire.PairReply {
			return job.use.key.ForRetry().Reply(job.request(), wire.PairAccepted)
		},
		"another job": func(job *testJob) wire.PairReply {
			return job.use.key.Reply(job.use.key.JobRequest(newHostKey(), job.deadline), wire.PairAccepted)
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 1)
			job := home.w.newJob(link, jobLife)
			body := testkit.Must(wire.Marshal(map[string]wire.PairReply{"reply": forge(job)}))
			home.w.relay.on(http.MethodPost, "/v2/relay/pairing/requests", refusing(http.StatusOK, string(body)))
			job.wantAdvanceError(errForgedPairing, "")
			job.wantPeers()
		})
	}
}

func TestJobReachesNoLANServerAfterItsDeadline(t *testing.T) {
	w := newWorld(t)
	home, laptop := w.pairedHosts(true) // without a LAN peer, the server would refuse every host
	job := home.admit(home.jobLink(1, nil))
	job.sql("UPDATE peers SET addr = ?", home.addr)
	w.clock.Set(job.deadline)
	home.tickTwice()
	home.wantPeers(laptop)
	msg := job.send(home, "late")
	job.tick()
	testkit.Contains(t, "the error", job.rowError(msg), "401")
	testkit.Equal(t, "copies", home.copiesOf(msg), 0)
}
