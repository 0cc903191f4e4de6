package offsite

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// bucketRules imitates a hosted bucket. Like one with Object Lock, it always requires checksums.
type bucketRules struct {
	versioned, noVersionsAPI                      bool
	noListVersions, noGetVersion, noDeleteVersion bool
	noListUploads, noAbort, noDelete, noOverwrite bool
	appendOnly                                    bool // the relay has the setting
}

func (r *rig) imitate(b bucketRules) {
	if b.versioned {
		testkit.Must(0, r.server.S3.EnableVersioning(r.Context(), s3test.Bucket))
	}
	var written sync.Map
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		has, get, remove := q.URL.Query().Has, q.Method == http.MethodGet, q.Method == http.MethodDelete
		if remove && b.appendOnly {
			r.Errorf("an append-only relay deletes %s", q.URL)
		}
		if q.Method == http.MethodPut {
			body, _ := io.ReadAll(q.Body)
			q.Body = io.NopCloser(bytes.NewReader(body))
			if sum := md5.Sum(body); q.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) {
				s3test.Fail(w, http.StatusBadRequest, "InvalidRequest")
				return
			}
			if _, exists := written.Swap(q.URL.String(), true); exists && b.noOverwrite {
				s3test.Fail(w, http.StatusConflict, "ObjectLockedByBucketPolicy")
				return
			}
		}
		switch {
		case has("versions") && b.noVersionsAPI:
			s3test.Fail(w, http.StatusNotImplemented, "NotImplemented")
		case has("versions") && b.noListVersions, has("versionId") && (get && b.noGetVersion || remove && b.noDeleteVersion),
			get && has("uploads") && b.noListUploads, remove && (b.noDelete || has("uploadId") && b.noAbort):
			s3test.Fail(w, http.StatusForbidden, "AccessDenied")
		default:
			next.ServeHTTP(w, q)
		}
	})
}

// hidden returns the key of each old version and delete marker.
func (r *rig) hidden() (keys []string) {
	for o := range r.server.S3.ListObjectsIter(r.Context(), s3test.Bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if !testkit.Must(o, o.Err).IsLatest || o.IsDeleteMarker {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

//test:slow
func TestGeneratedBucketRules(t *testing.T) {
	for seed := range uint64(16) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			oneIn := func(n int) bool { return random.IntN(n) == 0 }
			b := bucketRules{versioned: seed%3 > 0, appendOnly: seed%4 == 0, noOverwrite: seed%8 == 0,
				noListVersions: oneIn(4) || seed%6 == 5, noGetVersion: oneIn(4), noDeleteVersion: oneIn(4) || seed%8 == 2, noListUploads: oneIn(2), noDelete: oneIn(4)}
			b.noVersionsAPI = !b.versioned && oneIn(2)
			t.Logf("%+v", b)
			r, store := newRig(t), &memoryMember{place: "database"}
			r.imitate(b)
			replicas := []*rig{r.as(store), r.as(store)}
			for _, p := range append(replicas, r) {
				p.client.appendOnly = b.appendOnly
			}
			testkit.Must(0, r.client.Probe(t.Context(), prefix))
			const hosts = "abcdefghijkl"
			for i := range len(hosts) {
				p := replicas[random.IntN(2)]
				p.record(int64(i), hosts[:i+1], 0)
				if i%3 == 0 {
					r.wantDownload(p.upload(100))
				}
			}
			_, notes, err := replicas[0].Prune(t.Context(), Retention{Keep: 2, StoreCreated: created})
			if refused := b.noDelete && !b.appendOnly; (err != nil) != refused || refused && !strings.Contains(err.Error(), "MBX_BACKUP_APPEND_ONLY") {
				t.Errorf("got %v; want an error that names the setting: %t", err, refused)
			}
			remain := b.versioned && (b.noListVersions || b.noGetVersion || b.noDeleteVersion || b.noDelete)
			if hidden := r.hidden(); !b.appendOnly && (len(hidden) > 0) != remain || (len(notes) > 0) != (remain && !b.appendOnly) {
				t.Errorf("got old versions of %q and notes %q; want some to remain: %t", hidden, notes, remain)
			}
			if b.noDelete || b.appendOnly {
				r.wantVerified(4, 3, 2, 1)
			} else {
				r.wantVerified(4, 3)
			}
			r.wantRecords(0, int64(len(hosts)-1))
			if c := replicas[1].checkIn(created, false); c != (Conflict{}) {
				t.Errorf("got %+v; want no conflict", c)
			}
		})
	}
}

func TestEveryPartHasAChecksum(t *testing.T) {
	r := newRig(t)
	r.imitate(bucketRules{})
	r.wantDownload(r.upload(partSize + 1))
}

func TestRefusedAbortIsANote(t *testing.T) {
	r := newRig(t)
	r.imitate(bucketRules{noAbort: true})
	b, _ := r.upload(1)
	testkit.Must(r.server.S3.NewMultipartUpload(t.Context(), s3test.Bucket, r.keyOf(b), minio.PutObjectOptions{}))
	if _, notes, err := r.Prune(t.Context(), Retention{StoreCreated: created}); err != nil || len(notes) != 1 {
		t.Errorf("got %q, %v; want one note", notes, err)
	}
}

func TestOneRefusedDeleteDoesNotStopPruning(t *testing.T) {
	r := newRig(t)
	r.upload(1)
	held, _ := r.upload(1)
	r.upload(1)
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodDelete && strings.Contains(q.URL.Path, held.Name) {
			s3test.Fail(w, http.StatusForbidden, "AccessDenied")
			return
		}
		next.ServeHTTP(w, q)
	})
	if done, _, err := r.Prune(t.Context(), Retention{Keep: 1, StoreCreated: created}); err == nil || len(done) != 2 {
		t.Errorf("got %+v, %v; want two decisions and an error", done, err)
	}
	r.wantVerified(3, 2)
}

func TestPruneKeepsVersionsThatMayBeNeeded(t *testing.T) {
	reader := newRig(t)
	reader.imitate(bucketRules{versioned: true})
	r, rival, neighbour := reader.as(&memoryMember{place: "a"}), reader.as(&memoryMember{place: "b"}), newRelay(t, reader.server)
	uploadAndDelete := func(p *rig) []string {
		b, _ := p.upload(10)
		p.server.Delete(p.keyOf(b) + manifestSuffix)
		p.server.Delete(p.keyOf(b))
		return []string{p.keyOf(b), p.keyOf(b) + manifestSuffix}
	}
	uploadAndDelete(r) // as an earlier release pruned
	r.store = created.Add(-day)
	foreign := slices.Concat(uploadAndDelete(r), uploadAndDelete(rival), uploadAndDelete(neighbour))
	r.store = created
	for _, name := range []string{"README", "relay-20200101T000000Z-000000.db.json", "writer-notes"} {
		foreign = append(foreign, r.at.join(name).Key)
		r.server.Put(r.at.join(name).Key, []byte("the operator's"))
		r.server.Delete(r.at.join(name).Key)
	}
	r.record(1, "a", 0)
	record := r.recordAt(testkit.Must(r.NewestRecord(t.Context()))).Key
	r.server.Delete(record)
	overwritten, data := r.upload(10)
	r.server.Put(r.keyOf(overwritten), data)
	recent := uploadAndDelete(r)
	for _, kept := range [][]string{append(recent, r.keyOf(overwritten), record), {record}} {
		r.upload(10)
		r.prune(2)
		want := slices.Sorted(slices.Values(slices.Concat(foreign, kept)))
		if got := slices.Compact(slices.Sorted(slices.Values(r.hidden()))); !slices.Equal(got, want) {
			t.Errorf("got old versions of %q; want %q", got, want)
		}
	}
}
