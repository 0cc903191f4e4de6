package offsite

import (
	"testing"
	"time"
)

func TestReplicaOfTheEarlierVersionIsNoRival(t *testing.T) {
	for name, c := range map[string]struct {
		rival func(r *rig) // also runs 0.7.0, but on another store
		want  bool
	}{
		"alone":                    {func(*rig) {}, false},
		"beside a real backup":     {func(r *rig) { r.upload(100) }, true},
		"beside a real revocation": {func(r *rig) { r.record(3, "ab", 0) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			r, member, now := newRig(t), &memoryMember{place: "database"}, time.Now()
			upgraded := r.as(member)
			upgraded.record(1, "a", 0)
			upgraded.checkIn(now, true)
			r.record(2, "a", 0) // the old replica leads for a while
			upgraded.checkIn(now, true)

			c.rival(r)
			own, _ := r.upload(100)
			member.taken = []string{own.Receipt.SHA256}
			got := upgraded.checkIn(now, false)
			if reported := got.Until.After(now); reported != c.want {
				t.Errorf("got %+v; want a rival: %t", got, c.want)
			}
			if again := upgraded.checkIn(now, false); !again.Until.Equal(got.Until) {
				t.Errorf("at the next check-in: got %+v; want %+v", again, got)
			}
		})
	}
}
