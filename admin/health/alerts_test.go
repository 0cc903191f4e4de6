package health

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

func TestReturnAfterAResolutionAlertsAgain(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		reminder := 24 * time.Hour
		if testing.Short() { // a day has 17,280 checks
			reminder = 30 * time.Minute
			r.checking.Lock()
			r.alerter.repeat = reminder
			r.checking.Unlock()
		}
		r.storeErr = errUnknown
		r.find(30 * time.Second)
		r.storeErr = nil
		r.wait(time.Minute)
		r.wantMessages("a blip", "failing store-failing", "resolved failing store-failing")
		r.storeErr = errUnknown
		r.find(reminder + time.Minute)
		r.wantMessages("an outage until the reminder", "failing store-failing", "failing store-failing")
	})
}

// However a fault flaps, a day has few messages, and the last one is true.
func TestFlappingIsBounded(t *testing.T) {
	for period, most := range map[time.Duration]int{40 * time.Second: 4, 3 * time.Minute: 6, 30 * time.Minute: 8, 125 * time.Minute: 24} {
		withRelay(t, func(r *fakeRelay) {
			for range min(100, 24*time.Hour/period) {
				r.find(period/2, BackupFolder)
				r.find(period / 2)
			}
			r.wait(time.Hour + time.Minute)
			if n := len(r.stored); n == 0 || n > most || r.stored[n-1].Kind != "resolved" {
				t.Errorf("every %s: got %+v; want at most %d messages that end with a resolution", period, r.stored, most)
			}
		})
	}
}

func TestOneFailureThatIsRetriedSendsNothing(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.Report(JobFailing, "checkpoint", errUnknown)
		r.find(time.Minute, IssuerFailing, EvidenceWaiting)
		r.find(4 * time.Minute)
		r.wantMessages("until the retry")
		r.Report(JobFailing, "checkpoint", errUnknown)
		r.wait(retryEvery)
		r.wantMessages("after the retry", "degraded job-failing checkpoint")
	})
}

func TestNoAlertHoldsInEveryProcess(t *testing.T) {
	withRelay(t, func(leader *fakeRelay) {
		c := TokenExpiring.Because("deploy", "")
		c.NoAlert = true
		observe := func(when string, r *fakeRelay) {
			r.found = []Condition{c}
			r.wait(5 * time.Minute)
			r.wantActive(when, TokenExpiring)
			r.wantMessages(when)
		}
		observe("in the leader", leader)
		leader = leader.restart()
		observe("after a restart", leader)
		second := leader.startRelay(true)
		observe("in a follower", second)
		leader.stop()
		second.follower = false
		observe("in a new leader", second)

		second.storeErr = errUnknown
		second.wait(time.Minute)
		second.storeErr = nil
		second.find(5 * time.Minute)
		second.wantMessages("through an outage to its end", "failing store-failing", "resolved failing store-failing")
	})
}

func TestEveryCauseSendsOneAlert(t *testing.T) {
	for _, cause := range Kinds() {
		if len(cause.Causes) == 0 {
			continue
		}
		withRelay(t, func(r *fakeRelay) {
			r.find(5*time.Minute, append([]*Kind{cause}, cause.Causes...)...)
			if n := len(r.stored) + len(r.direct); n != 1 {
				t.Errorf("%s: got %+v and %+v; want one alert", cause.ID, r.stored, r.direct)
			}
		})
	}
}

// A cycle would silence all of its conditions, and a lesser cause would hide a worse problem.
func TestCausesAreOrdered(t *testing.T) {
	rank := map[Severity]int{Notice: 0, Warning: 1, Critical: 2}
	var visit func(path []*Kind)
	visit = func(path []*Kind) {
		cause := path[len(path)-1]
		for _, k := range Kinds() {
			if !cause.canCause(k) {
				continue
			}
			if slices.Contains(path, k) || rank[k.Severity] > rank[cause.Severity] || cause.HostCaused {
				t.Fatalf("%s must not explain %s", cause.ID, k.ID)
			}
			visit(append(path, k))
		}
	}
	for _, k := range Kinds() {
		visit([]*Kind{k})
	}
}

func TestConsequenceAlertsIfItOutlastsItsCause(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.find(time.Minute, BackupFolder, BackupFailed)
		r.find(2*time.Minute, BackupFailed)
		r.wantMessages("after the repair", "backup-folder", "resolved backup-folder", "backup-failed backup")
	})
}

func TestConsequenceThatEndsSoonAfterItsCauseSendsNothing(t *testing.T) {
	for lag := 5 * time.Second; lag < quietTime; lag += 10 * time.Second {
		withRelay(t, func(r *fakeRelay) {
			r.find(time.Minute, BackupFolder, BackupFailed)
			r.find(lag, BackupFailed)
			r.find(5 * time.Minute)
			r.wantMessages(fmt.Sprint("after ", lag), "backup-folder", "resolved backup-folder")
		})
	}
}

func TestCauseThatNeverAlertedDelaysNothing(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.find(3*time.Second, BackupFolder)
		r.find(10*time.Second, BackupFailed)
		r.wantMessages("soon after", "backup-failed backup")
	})
}

func TestAlertThatMayBeStuckExplainsNoFaultOfTheDispatcher(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.find(time.Minute, StoreDamaged)
		r.find(time.Minute, StoreDamaged, SchedulerFailing)
		r.wantMessages("with damaged deliveries", "store-damaged", "failing scheduler-failing")
	})
}

func TestOutageThatMovesTheLeaderAlertsOnce(t *testing.T) {
	withRelay(t, func(a *fakeRelay) {
		b := a.startRelay(true)
		a.storeErr = errUnknown
		a.wait(time.Minute)
		a.storeErr, a.follower, b.follower = nil, true, false
		a.wait(10 * time.Minute)
		a.wantMessages("after the outage", "failing store-failing", "resolved failing store-failing")
	})
}

func TestRestartOfAFollowerResolvesNothing(t *testing.T) {
	withRelay(t, func(leader *fakeRelay) {
		for range 2 {
			follower := leader.startRelay(true)
			follower.find(time.Minute, Certificate)
			follower.stop()
			leader.find(35 * time.Second)
		}
		leader.wantMessages("after a restart", "certificate")
	})
}

// A follower's condition may begin, alert and end between two checks of the leader.
func TestAlertOfAFollowerIsResolvedPromptly(t *testing.T) {
	for _, kind := range []*Kind{RequestFailing, JobFailing} {
		for start := time.Duration(0); start < 2*CheckEvery; start += 3 * time.Second {
			withRelay(t, func(leader *fakeRelay) {
				follower := leader.startRelay(true)
				leader.wait(start)
				alert := follower.failUntilAlerted(kind)
				follower.Report(kind, "", nil)
				leader.wait(minPause + CheckEvery + AlertedEpisode{}.holdTime())
				leader.wantMessages(fmt.Sprint("a fault that began after ", start), alert, "resolved "+alert)
			})
		}
	}
}

// A replica that restarts may still have the fault, even if the leader has never seen it.
func TestRestartSoonAfterAnAlertResolvesNothing(t *testing.T) {
	for start := time.Duration(0); start < 2*CheckEvery; start += 3 * time.Second {
		withRelay(t, func(leader *fakeRelay) {
			follower := leader.startRelay(true)
			leader.wait(start)
			alert := follower.failUntilAlerted(RequestFailing)
			follower.stop()
			leader.startRelay(true).wait(10 * time.Minute)
			leader.wantMessages(fmt.Sprint("a fault that began after ", start), alert)
		})
	}
}

func TestRestartResolvesNoAlertThatAnotherReplicaRaised(t *testing.T) {
	for _, restarted := range []string{"leader", "follower"} {
		withRelay(t, func(leader *fakeRelay) {
			first, second := leader.startRelay(true), leader.startRelay(true)
			if restarted == "leader" {
				second = leader
			}
			leader.wait(CheckEvery)
			alert := first.failUntilAlerted(RequestFailing)
			second.Report(RequestFailing, "", errUnknown)
			first.Report(RequestFailing, "", nil)
			first.wait(2 * minPause)
			second.stop()
			first.startRelay(second.follower).wait(10 * time.Minute)
			first.wantMessages("after a restart of the "+restarted, alert)
		})
	}
}

func TestConsequenceAlertsIfAChannelDoesNotGetItsCause(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.channels = func(a store.Alert) []string { return []string{a.Kind} }
		r.find(time.Minute, BackupFolder, BackupFailed)
		r.wantMessages("with a channel for each kind", "backup-failed backup", "backup-folder")
	})
}

func TestReplicasSendOneAlert(t *testing.T) {
	withRelay(t, func(leader *fakeRelay) {
		a, b := leader.startRelay(true), leader.startRelay(true)
		a.find(0, Certificate)
		b.find(time.Minute, Certificate)
		a.find(5 * time.Minute)
		leader.wantMessages("while one follower has the condition", "certificate")
		b.find(2 * time.Minute)
		leader.wantMessages("once none has it", "resolved certificate")

		leader.readOnly = true
		leader.wait(4 * time.Minute)
		leader.readOnly = false
		leader.wait(5 * time.Minute)
		leader.wantMessages("a read-only database", "failing store-failing", "resolved failing store-failing")

		leader.stop()
		leader.storeErr = errUnknown
		b.stop()
		a.wait(standbyDelay + time.Minute)
		a.wantMessages("the loss of the leader and the database", "failing store-failing")
	})
}

func TestRestartNeitherRepeatsNorLosesAnAlert(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.Report(PublicURLFailing, "", errUnknown)
		r.find(time.Minute, BucketUnset, BucketConflict)
		r.wantMessages("at first", "offsite-failed two relays", "offsite-failed unset", "failing public-url-failing")
		r.stop()
		r = r.startRelay(false)
		r.find(70*time.Second, BucketConflict)
		r.Report(PublicURLFailing, "", errUnknown)
		r.wait(time.Hour)
		r.wantMessages("after a restart that fixed one", "resolved offsite-failed unset")
	})
}

func TestAlertsOfAnEarlierRelease(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		at := time.Now().UTC().Format(time.RFC3339)
		r.ledger = fmt.Appendf(nil, `{"told":{"disk-low ":%q,"key-mismatch abc":%q,"backup-space ":%q}}`, at, at, at)
		r.find(time.Hour, DiskLow)
		r.wantMessages("after the upgrade")
		r.find(time.Minute, BackupSpace)
		r.wantMessages("once one ends and another returns", "backup-space", "resolved disk-low")
	})
}

func TestAlertDatedInTheFutureMutesNothing(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		r.ledger = fmt.Appendf(nil, `{"told":{"disk-low ":%q}}`, time.Now().AddDate(1, 0, 0).UTC().Format(time.RFC3339))
		r.find(time.Minute, DiskLow)
		r.wantMessages("after the clock was set back", "disk-low")
	})
}

func TestHeartbeatStopsOnlyIfNothingElseReports(t *testing.T) {
	withRelay(t, func(r *fakeRelay) {
		peer := r.startRelay(true)
		r.find(time.Minute, BackupFolder)
		r.wantHeartbeat("with a warning that was delivered", true)

		r.found = append(r.found, ChannelFailing.Because("ops", "refused"))
		r.wait(time.Minute)
		r.wantHeartbeat("once the channel fails", false)
		peer.wantHeartbeat("of a peer then", false)
		r.channels = func(store.Alert) []string { return []string{"ops", "spare"} }
		r.wantHeartbeat("with a second channel", true)

		r.channels = func(store.Alert) []string { return nil }
		r.find(time.Minute, BackupFolder)
		r.wantHeartbeat("with a warning and no channel", false)
		r.find(time.Minute, KeyRefused)
		r.wantHeartbeat("while every host refuses the key, and no channel", false)
		r.find(time.Minute, QueueFull, MemoryShort, EnrolmentPending, Backlog, DiskLow, BackupSpace, EvidencePoison)
		r.wantHeartbeat("with all that a host can cause, and no channel", true)

		peer.find(time.Minute, ListenerFailing)
		r.wantHeartbeat("while a peer is critical", false)
		peer.find(time.Minute)
		r.wantHeartbeat("after its repair", true)
	})
}
