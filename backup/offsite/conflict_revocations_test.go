package offsite

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestReturningStoreReportsTheRevocationsOfItsReplacement(t *testing.T) {
	for name, c := range map[string]struct {
		revoked     string // by the other relay
		keptRunning bool
		silence     time.Duration
		redeployed  bool // the other relay
		damaged     bool // the original's marker
		expired     bool // all records, by a lifecycle rule
		want        bool
	}{
		"stopped":                 {revoked: "ab", want: true},
		"replaced twice":          {revoked: "ab", redeployed: true, want: true},
		"cut off from the bucket": {revoked: "ab", keptRunning: true, silence: time.Hour, want: true},
		"own marker is damaged":   {revoked: "ab", damaged: true, want: true},
		"the records expire":      {revoked: "ab", expired: true, want: true},
		"nothing new was revoked": {revoked: "a", silence: time.Hour},
		"a copy ran beside it":    {revoked: "ab", keptRunning: true, silence: PollEvery},
	} {
		t.Run(name, func(t *testing.T) {
			r, original, other := newRig(t), &memoryMember{place: "a"}, &memoryMember{place: "b"}
			clock := newBucketClock(r.server)
			relay := r.as(original)
			relay.record(1, "a", 0)
			r.as(other).record(1, "a", 0)
			clock.Advance(c.silence)
			r.as(other).record(2, c.revoked, 0)
			if c.redeployed {
				other.place = "c"
				r.as(other).upload(10)
			}
			if c.damaged {
				r.server.Put(r.markerOf(original), []byte("garbage"))
			}
			if !c.keptRunning {
				relay = r.as(original)
			}
			for _, original.place = range []string{"a", "a", "moved"} {
				if got := relay.checkIn(created, !c.keptRunning).Orphans; got != c.want {
					t.Fatalf("in %s: got a lasting conflict: %v; want %v", original.place, got, c.want)
				}
				relay.upload(10)
				clock.Advance(2 * abandonedAfter)
				relay.prune(1)
				for _, key := range r.server.Keys() {
					if c.expired && strings.Contains(key, "/"+recordFolder+"/") {
						r.server.Delete(key)
					}
				}
				relay = r.as(original)
			}
			err := relay.TakeOver(t.Context())
			if got := r.as(original).checkIn(created, true); err != nil || got != (Conflict{}) {
				t.Errorf("after a take-over: got %+v, %v; want no conflict", got, err)
			}
		})
	}
}

func TestMalformedStateDoesNotEndAConflict(t *testing.T) {
	for _, malformed := range []string{`null`, `{}`, `[]`, `{"beats":1}`} {
		t.Run(malformed, func(t *testing.T) {
			r, original := newRig(t), &memoryMember{place: "a"}
			r.as(original).record(1, "a", 0)
			r.as(&memoryMember{place: "b"}).record(2, "ab", 0)
			hasConflict := func() bool { return r.as(original).checkIn(created, true).Orphans }
			testkit.Equal(t, "a conflict after the return", hasConflict(), true)

			original.state = []byte(malformed)
			testkit.Equal(t, "a conflict with the malformed state", hasConflict(), true)
			testkit.NoError(t, r.as(original).TakeOver(t.Context()))
			testkit.Equal(t, "a conflict after a take-over", hasConflict(), false)
		})
	}
}

func TestOriginalReportsWhatAKnownCopyRevokedWhileItWasStopped(t *testing.T) {
	for name, noticed := range map[string]bool{"stopped": false, "running": true} {
		t.Run(name, func(t *testing.T) {
			x := newTwoRelays(t, true)
			x.old.checkIn(x.clock.Now(), true)
			x.revoke(x.other, "ab")
			if noticed {
				x.old.checkIn(x.clock.Now(), false)
				x.other.checkIn(x.clock.Now(), false)
			}
			restarted := x.as(x.old.member.(*memoryMember))
			x.revoke(restarted, "a")
			if got := restarted.checkIn(x.clock.Now(), true); got.Orphans == noticed {
				t.Errorf("got %+v; want a lasting conflict: %t", got, !noticed)
			}
		})
	}
}

func TestOriginalReportsWhatItMissedHoweverItReturns(t *testing.T) {
	for name, c := range map[string]struct {
		checkedIn, suspended bool
		place                string
	}{
		"it had stopped before it noticed the other": {place: "a"},
		"in a new container":                         {checkedIn: true, place: "c"},
		"its machine was suspended":                  {checkedIn: true, suspended: true, place: "a"},
	} {
		for revoked, want := range map[string]bool{"a": false, "ab": true} {
			t.Run(name+"/"+revoked, func(t *testing.T) {
				x := newTwoRelays(t, true)
				if c.checkedIn {
					x.old.checkIn(x.clock.Now(), true)
				}
				x.revoke(x.other, revoked)
				x.clock.Advance(time.Hour)
				returned, member := x.old, x.old.member.(*memoryMember)
				member.place = c.place
				if !c.suspended {
					returned = x.as(member)
				}
				x.revoke(returned, "a")
				if got := returned.checkIn(x.clock.Now(), !c.suspended); got.Orphans != want {
					t.Errorf("got %+v; want a lasting conflict: %t", got, want)
				}
			})
		}
	}
}
