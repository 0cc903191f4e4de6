package offsite

import (
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

func TestOldCopyWithAnUnreadableMarkerBlocksNothing(t *testing.T) {
	r, original, staging := newRig(t), &memoryMember{place: "a"}, &memoryMember{place: "copy"}
	r.as(original).upload(10)
	r.as(staging).record(1, "", 0)
	r.as(original).record(2, "a", 0)
	original.place = "b" // a deploy while the copy runs
	r.as(original).record(3, "ab", 0)
	r.as(staging).upload(10)
	newest, _ := r.as(original).upload(10)
	for _, name := range []string{"archived", "server error", "garbage"} {
		r.failReads(r.markerOf(staging), readFailures[name])
		r.wantRecovery(newest, 'b')
		r.as(original).upload(10)
		original.place = name
		newest, _ = r.as(original).upload(10)
		if ConflictIn(original.state).Orphans {
			t.Errorf("%s: the records of a known copy are reported", name)
		}
	}
}

func TestCopyDoesNotReplaceAnOriginalWithAnUnreadableMarker(t *testing.T) {
	r, original := newRig(t), &memoryMember{place: "a"}
	b, _ := r.as(original).upload(10)
	staging := r.as(&memoryMember{place: "copy"})
	staging.record(1, "", 0)
	r.as(original).record(2, "a", 0)
	staging.upload(10)
	r.as(original).checkIn(created, false)
	r.failReads(r.markerOf(original), readFailures["denied"])
	staging.upload(10)
	r.wantRefusal(b, 'a', r.markerOf(original))
}

func TestSnapshotInheritsFromASuccessorWithoutAMarker(t *testing.T) {
	r, m := newRig(t), &memoryMember{place: "a"}
	r.as(m).record(1, "", 0)
	snapshot := &memoryMember{state: m.state, place: "c"}
	m.place = "b"
	r.as(m).record(2, "a", 0)
	for _, lose := range []func(string){func(key string) { r.server.Put(key, []byte("garbage")) }, r.server.Delete} {
		lose(r.markerOf(m))
		list, _, err := r.as(snapshot).CurrentAccess(t.Context(), created, PutOptions{Key: r.key})
		if err != nil || !slices.ContainsFunc(list, func(a revocation.Record) bool { return len(a.Revoked) == 1 }) {
			t.Errorf("got %d records, %v; want one with the successor's revocation", len(list), err)
		}
	}
}

// Removing the current version of a marker makes the previous one current.
func TestOlderVersionOfAMarkerHidesNothing(t *testing.T) {
	r, m := newRig(t), &memoryMember{place: "a"}
	relay := r.as(m)
	relay.upload(10)
	relay.record(1, "", 0)
	older := r.server.Get(r.markerOf(m))
	newest, _ := relay.upload(10)
	relay.record(2, "a", 0)
	r.server.Put(r.markerOf(m), older)
	r.wantRecovery(newest, 'a')
}

func TestOriginalReportsRecordsWithoutAMarker(t *testing.T) {
	for name, lose := range map[string]func(r *rig, original *memoryMember, marker string){
		"garbage": func(r *rig, _ *memoryMember, marker string) { r.server.Put(marker, []byte("garbage")) },
		"deleted": func(r *rig, _ *memoryMember, marker string) { r.server.Delete(marker) },
		"deleted after a command": func(r *rig, original *memoryMember, marker string) {
			r.as(original).upload(10)
			r.server.Delete(marker)
		},
		"unreadable and the only one": func(r *rig, original *memoryMember, marker string) {
			r.server.Delete(r.markerOf(original))
			r.failReads(marker, readFailures["denied"])
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, original := newRig(t), &memoryMember{place: "a"}
			clock := newBucketClock(r.server)
			r.as(original).record(1, "", 0)
			successor := &memoryMember{state: original.state, place: "b"}
			r.as(successor).record(2, "a", 0)
			lose(r, original, r.markerOf(successor))
			for _, original.place = range []string{"a", "a", "redeployed"} {
				relay := r.as(original)
				relay.upload(10)
				clock.Advance(2 * abandonedAfter)
				relay.prune(1)
				if got := relay.checkIn(created, true); !got.Orphans {
					t.Errorf("in %s: got no conflict", original.place)
				}
				if list, _, err := relay.CurrentAccess(t.Context(), created, PutOptions{Key: r.key}); err != nil || len(list) != 1 || len(list[0].Revoked) > 0 {
					t.Errorf("got %+v, %v; want only the original's record", list, err)
				}
			}
			err := r.as(original).TakeOver(t.Context())
			if got := r.as(original).checkIn(created, true); err != nil || got != (Conflict{}) {
				t.Errorf("after a take-over: got %+v, %v; want no conflict", got, err)
			}
		})
	}
}
