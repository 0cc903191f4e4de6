package offsite

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// readFailure responds to a download of the object data.
type readFailure func(w http.ResponseWriter, q *http.Request, data []byte)

func failWith(status int, code string) readFailure {
	return func(w http.ResponseWriter, _ *http.Request, _ []byte) { s3test.Fail(w, status, code) }
}

func sendPart(w http.ResponseWriter, part []byte, announced int) {
	w.Header().Set("Last-Modified", created.Format(http.TimeFormat))
	w.Header().Set("Content-Length", strconv.Itoa(announced))
	_, _ = w.Write(part)
	w.(http.Flusher).Flush()
}

var readFailures = map[string]readFailure{
	"denied":       failWith(403, "AccessDenied"),
	"archived":     failWith(403, "InvalidObjectState"),
	"disabled key": failWith(400, "KMS.DisabledException"),
	"not found":    failWith(404, "NoSuchKey"),
	"server error": failWith(500, "InternalError"),
	"cut":          func(w http.ResponseWriter, _ *http.Request, data []byte) { sendPart(w, data[:9], len(data)) },
	"short":        func(w http.ResponseWriter, _ *http.Request, data []byte) { sendPart(w, data[:9], 9) },
	"garbage": func(w http.ResponseWriter, _ *http.Request, data []byte) {
		sendPart(w, make([]byte, len(data)), len(data))
	},
}

func (r *rig) failReads(key string, fail readFailure) {
	data := r.server.Get(key)
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodGet && strings.HasSuffix(q.URL.Path, key) {
			fail(w, q, data)
			return
		}
		next.ServeHTTP(w, q)
	})
}

func (r *rig) markerOf(m *memoryMember) string {
	return r.at.join(writerPrefix + parseMembership(m.state).ID).Key
}

func (r *rig) newestRecordKey() string {
	return r.recordAt(testkit.Must(r.NewestRecord(r.Context()))).Key
}

// tryRecovery reads what a new process would restore. If that works, it must be the backup
// want, and host must be revoked.
func (r *rig) tryRecovery(want Backup, host byte) error {
	r.Helper()
	f := r.as(nil)
	b, err := f.Find(r.Context(), "")
	if err == nil {
		err = f.Download(r.Context(), b, io.Discard, nil)
	}
	if err != nil {
		return err
	}
	records, _, err := f.Records(r.Context(), created, []age.Identity{identity})
	revoked := false
	for _, record := range records {
		for _, e := range record.Access.Revoked {
			revoked = revoked || e.Key[0] == host
		}
	}
	if err == nil && (b.Name != want.Name || !revoked) {
		r.Errorf("recovered %s, with %c revoked: %v; want %s and true", b.Name, host, revoked, want.Name)
	}
	return err
}

func (r *rig) wantRecovery(want Backup, host byte) {
	r.Helper()
	if err := r.tryRecovery(want, host); err != nil {
		r.Errorf("recovery: %v", err)
	}
}

func (r *rig) wantRefusal(newest Backup, host byte, key string) {
	r.Helper()
	if err := r.tryRecovery(newest, host); !strings.Contains(fmt.Sprint(err), path.Base(key)) {
		r.Errorf("recovery: got %v; want an error that names %s", err, key)
	}
}

// writeHistory lets a relay write, with recoveries and short-lived copies in between.
func (r *rig) writeHistory(random *rand.Rand) (m *memoryMember, newest Backup) {
	for i := range 3 {
		if i == 0 || random.IntN(2) == 0 {
			m = &memoryMember{place: strconv.Itoa(i)}
		} else if random.IntN(2) == 0 {
			r.as(&memoryMember{place: "copy"}).upload(50)
		}
		relay := r.as(m)
		newest, _ = relay.upload(50)
		relay.record(int64(i+1), "abc"[:i+1], 0)
	}
	return m, newest
}

//test:slow
func TestUnreadableObject(t *testing.T) {
	t.Parallel()
	for seed, name := range slices.Sorted(maps.Keys(readFailures)) {
		t.Run(name, func(t *testing.T) {
			r, random := newRig(t), rand.New(rand.NewPCG(uint64(seed), 11))
			m, newest := r.writeHistory(random)
			keys := r.server.Keys()
			needed := []string{r.keyOf(newest), r.keyOf(newest) + manifestSuffix, r.newestRecordKey()}
			for _, key := range keys {
				t.Log("recover without", key)
				r.failReads(key, readFailures[name])
				if key == r.markerOf(m) && r.tryRecovery(newest, 'c') != nil {
					r.wantRefusal(newest, 'c', key)
				} else if !slices.Contains(needed, key) {
					r.wantRecovery(newest, 'c')
				} else if name != "garbage" { // TestRecords and TestDamagedBackups cover the fallback
					r.wantRefusal(newest, 'c', key)
				}
				if warnings := r.adviceOf(r.as(nil).Folder); !strings.HasSuffix(key, ".db") && !strings.Contains(fmt.Sprint(warnings), key) {
					t.Errorf("got warnings %q; want one that names %s", warnings, key)
				}
			}
			r.server.SetFault(nil)
			r.as(m).record(4, "abc", 0)
			for i, kind := range []string{".db", ".db.json", "000.json", ""} { // markers have no suffix
				keys := slices.DeleteFunc(r.server.Keys(), func(key string) bool {
					return !strings.HasSuffix(key, kind) || kind == "" && !strings.Contains(key, writerPrefix) || key == r.newestRecordKey()
				})
				key := keys[random.IntN(len(keys))]
				t.Log("write without", key)
				if name == "garbage" {
					r.server.Put(key, []byte("garbage"))
				} else {
					r.failReads(key, readFailures[name])
				}
				relay := r.as(m)
				older, _ := relay.upload(50)
				newest, _ = relay.upload(50)
				relay.record(int64(5+i), "abcdefg"[:4+i], 0)
				relay.prune(1)
				if slices.Contains(r.server.Keys(), r.keyOf(older)) {
					t.Errorf("%s was not pruned", older.Name)
				}
				if key == r.markerOf(m) {
					r.server.SetFault(nil)
				}
				r.wantRecovery(newest, "defg"[i])
			}
		})
	}
}

func TestStalledObjectsDelayButDoNotBlock(t *testing.T) {
	r := newRig(t)
	m, old := r.writeHistory(rand.New(rand.NewPCG(1, 1)))
	stalled := []string{r.server.Keys()[0], r.keyOf(old) + manifestSuffix, r.markerOf(m)}
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method != http.MethodGet || !slices.Contains(stalled, strings.TrimPrefix(q.URL.Path, "/"+s3test.Bucket+"/")) {
			next.ServeHTTP(w, q)
			return
		}
		sendPart(w, []byte("{"), 100)
		<-q.Context().Done()
	})
	relay := r.as(m)
	relay.client.readTimeout = func(at Location) time.Duration {
		if slices.Contains(stalled, at.Key) {
			return time.Second
		}
		return testkit.Timeout
	}
	relay.wantDownload(relay.upload(50))
	relay.record(4, "abcd", 0)
	relay.wantRecords(0, 4)
}

func TestUploadAfterAnUnreadableRecord(t *testing.T) {
	for _, c := range []struct {
		name           string
		merged, copied bool
		want           []int64 // once it is readable again
	}{
		{"that the store has merged", true, false, []int64{2}},
		{"that the store may lack", false, false, []int64{1, 2}},
		{"of a copy", false, true, []int64{2}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, m := newRig(t), &memoryMember{place: "a"}
			author := r.as(m)
			b, _ := author.upload(50)
			if c.copied {
				author = r.as(&memoryMember{place: "b"})
			}
			author.record(1, "a", 0)
			key, o := r.newestRecordKey(), PutOptions{Key: r.key}
			if c.merged {
				o.Merged = path.Base(key)
			}
			r.failReads(key, readFailures["denied"])
			relay, next := r.as(m), Record{Access: revocation.Record{V: 1, StoreCreated: created, LastDenial: 2}}
			_, _, err := relay.CurrentAccess(t.Context(), created, o)
			first, again := testkit.Must(relay.PutRecord(t.Context(), next, o)), testkit.Must(relay.PutRecord(t.Context(), next, o))
			if (err == nil) != c.merged || (again.Unmerged == nil) != c.merged || again.Name != first.Name {
				t.Errorf("got %v, %+v and %+v; want one upload, and errors unless the record was merged", err, first, again)
			}
			if !c.merged {
				r.wantRefusal(b, 'a', key)
			}
			r.server.SetFault(nil)
			r.wantRecords(0, c.want...)
		})
	}
}

func TestRecoveredRelayStaysTheSuccessorOfAnUnreadableWriter(t *testing.T) {
	r, lost := newRig(t), &memoryMember{place: "a"}
	b, _ := r.as(lost).upload(50)
	r.as(lost).record(1, "a", 0)
	r.failReads(r.markerOf(lost), readFailures["archived"])
	r.wantRecovery(b, 'a')
	recovered := r.as(&memoryMember{place: "b"})
	recovered.record(2, "ab", 0)
	r.wantRecovery(b, 'b')
	r.server.SetFault(nil)
	r.wantRecovery(b, 'b')
	if got := recovered.checkIn(created, false); got != (Conflict{}) {
		t.Errorf("got %+v; want no conflict", got)
	}
}

func TestLostMarkerBesideACopyLosesNoRevocation(t *testing.T) {
	r, original, other := newRig(t), &memoryMember{place: "a"}, &memoryMember{place: "b"}
	b, _ := r.as(original).upload(50)
	r.as(other).record(1, "", 0)
	r.as(original).record(2, "a", 0)
	r.as(other).record(3, "", 0)
	for _, key := range []string{r.markerOf(original), r.markerOf(other)} {
		r.failReads(key, readFailures["denied"])
		r.wantRefusal(b, 'a', key)
		r.failReads(key, readFailures["garbage"])
		r.wantRecovery(b, 'a')
	}
}

func TestPruneKeepsTheLastReadableBackup(t *testing.T) {
	r := newRig(t)
	old, data := r.upload(50)
	newest, _ := r.upload(50)
	for _, fail := range readFailures {
		for _, key := range []string{r.keyOf(newest), r.keyOf(newest) + manifestSuffix} {
			r.failReads(key, fail)
			_, _, _ = r.as(nil).Prune(t.Context(), Retention{Keep: 1, StoreCreated: created}) // it may refuse
			r.wantDownload(old, data)
		}
	}
}
