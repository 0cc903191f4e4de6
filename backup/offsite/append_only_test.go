package offsite

import (
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (r *rig) appendingAs(m *memoryMember) *rig {
	other := r.as(m)
	other.client.appendOnly = true
	return other
}

func TestCopyIsNoticedWithoutOverwrites(t *testing.T) {
	r, store := newRig(t), &memoryMember{place: "a"}
	r.imitate(bucketRules{noOverwrite: true, appendOnly: true})
	r.as(store).record(1, "a", 0)
	if err := r.as(store).CheckIn(t.Context(), created, false); err == nil || !strings.Contains(err.Error(), "MBX_BACKUP_APPEND_ONLY") {
		t.Errorf("without the setting: got %v; want its name", err)
	}
	original, staging := r.appendingAs(store), r.appendingAs(&memoryMember{place: "b"})
	original.record(2, "ab", 0)
	staging.record(3, "abc", 0)
	if a, b := original.checkIn(created, false), staging.checkIn(created, false); a.Until.IsZero() || a.Copy || !b.Copy {
		t.Errorf("got %+v and %+v; want the second to be the copy", a, b)
	}
	r.wantRecords(0, 2)
}

// accumulate stores n backups and full records as r would, without its listings.
func (r *rig) accumulate(n int, id int64) {
	s := testkit.Must(r.announceBeat(r.Context(), func(*folderScan) {}))
	last := s.highestNumbers().max(s.self.Claimed).max(s.claimedByOthers())
	e := testkit.Must(newEnvelope(r.key, Record{Access: revocation.Record{V: 1, StoreCreated: created, LastDenial: id}}, []age.Recipient{identity.Recipient()}, created))
	l, data := r.local(10)
	m := signedManifest{Manifest: l.Manifest, StoreCreated: created, Writer: s.self.ID}
	for range n {
		last = numbers{last.Backup + 1, last.Record + 1}
		m.N, e.Writer, e.Name = last.Backup, s.self.ID, recordRef{n: last.Record, store: created.UnixMilli()}.objectName()
		at := r.at.join(m.objectName())
		m.File = at.String()
		r.server.Put(at.Key, data)
		r.server.Put(at.Key+manifestSuffix, testkit.Must(signDocument(r.key, manifestContext, m)))
		r.server.Put(r.recordAt(e.Name).Key, testkit.Must(signDocument(r.key, recordContext, e)))
	}
	testkit.Must(r.announceBeat(r.Context(), func(s *folderScan) { s.self.Claimed = last }))
}

func TestAccumulatedObjectsAreNotReadAgain(t *testing.T) {
	n := 1100
	if testing.Short() {
		n = 100
	}
	r, store := newRig(t), &memoryMember{place: "a"}
	r.appendingAs(store).accumulate(n, 1)
	var reads atomic.Int64
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodGet && q.URL.RawQuery == "" {
			reads.Add(1)
		}
		next.ServeHTTP(w, q)
	})
	restarted := r.appendingAs(store)
	for i, limit := range []int{n + 40, 10} { // each manifest once
		began := time.Now()
		restarted.record(int64(2+i), "a", 0)
		t.Logf("record %d took %v and %d reads", i+1, time.Since(began), reads.Load())
		restarted.upload(10)
		if got := reads.Swap(0); got > int64(limit) {
			t.Errorf("got %d reads; want at most %d", got, limit)
		}
	}
	r.appendingAs(nil).wantRecords(0, 3)
}

func TestRecordsOfACopyDoNotHideTheOriginals(t *testing.T) {
	r := newRig(t)
	original := r.appendingAs(&memoryMember{place: "a"})
	original.record(1, "a", 0)
	r.appendingAs(&memoryMember{place: "b"}).accumulate(4*keepRecords, 2)
	original.checkIn(created, false)
	r.appendingAs(nil).wantRecords(0, 1)
}

func TestLifecycleRuleLosesNoRevocation(t *testing.T) {
	r := newRig(t)
	clock := newBucketClock(r.server)
	store := &memoryMember{place: "first"}
	r.appendingAs(store).record(1, "a", 0)
	store.place = "second"
	relay := r.appendingAs(store)
	relay.upload(10)
	r.appendingAs(&memoryMember{place: "copy"}).upload(10)
	relay.checkIn(created, false)
	for range 6 {
		clock.Advance(day)
		for _, key := range r.server.Keys() {
			// Objects expire in no fixed order. Here the markers go first.
			if age := clock.Now().Sub(clock.written[path.Base(key)]); age > 3*day || age > 2*day && strings.Contains(key, writerPrefix) {
				r.server.Delete(key)
			}
		}
		r.appendingAs(nil).wantRecords(0, 1)
		relay.record(1, "a", 0)
		relay.upload(10)
		if c := relay.checkIn(clock.Now(), false); c.Copy || c.Until.After(clock.Now()) {
			t.Errorf("got %+v; want no conflict", c)
		}
	}
	r.wantVerified(8, 7, 6, 5)
}

func TestArchivedManifestsAreNotAllRetried(t *testing.T) {
	const n = 100
	r := newRig(t).appendingAs(&memoryMember{place: "a"})
	r.accumulate(n, 1)
	var reads atomic.Int64
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if !strings.HasSuffix(q.URL.Path, ".db"+manifestSuffix) {
			next.ServeHTTP(w, q)
			return
		}
		reads.Add(1)
		readFailures["archived"](w, q, nil)
	})
	restarted := r.appendingAs(nil)
	for _, limit := range []int64{n, n / 2} {
		testkit.Must(restarted.ListAll(t.Context()))
		if got := reads.Swap(0); got > limit {
			t.Errorf("got %d reads; want at most %d", got, limit)
		}
	}
	r.server.SetFault(nil)
	for _, b := range testkit.Must(restarted.ListAll(t.Context())) {
		if !b.Verified {
			t.Fatalf("%s is readable again, but: %s", b.Name, b.Problem)
		}
	}
}
