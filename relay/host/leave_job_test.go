package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/testkit"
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
