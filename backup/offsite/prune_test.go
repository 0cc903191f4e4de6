package offsite

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPruneTouchesOnlyOwnObjects(t *testing.T) {
	r := newRig(t)
	neighbour := newRelay(t, r.server)
	theirs, _ := neighbour.upload(100)
	r.store = created.Add(-time.Hour)
	r.upload(100) // 1, of an earlier store
	r.store = created
	r.server.Put(r.at.join("README").Key, []byte("the operator's"))
	r.server.Put(r.at.join("relay-20200101T000000Z-000000.db.json").Key, []byte("not signed"))
	untouched := r.server.Keys()

	unfinished := r.at.join("relay-20260301T000000Z-000099.db").Key
	r.server.Put(unfinished, []byte("no manifest"))
	for _, key := range []string{unfinished, neighbour.keyOf(theirs)} {
		testkit.Must(r.server.S3.NewMultipartUpload(t.Context(), s3test.Bucket, key, minio.PutObjectOptions{}))
	}
	for range 4 {
		r.upload(100)
	}
	r.mustPrune(Retention{Keep: 2, StoreCreated: created, DryRun: true})
	r.wantVerified(5, 4, 3, 2, 1)
	r.mustPrune(Retention{Keep: 2, StoreCreated: created})
	r.wantVerified(5, 4, 1)
	keys := r.server.Keys()
	if len(keys) != len(untouched)+4 || slices.ContainsFunc(untouched, func(k string) bool { return !slices.Contains(keys, k) }) {
		t.Errorf("got %q; want %q and two backups", keys, untouched)
	}
	if got := r.server.Uploads(); !slices.Equal(got, []string{neighbour.keyOf(theirs)}) {
		t.Errorf("got multipart uploads %q; want only the other relay's", got)
	}
}

func TestPruneKeepsTheLastGoodBackup(t *testing.T) {
	r := newRig(t)
	good, goodData := r.upload(100)
	truncated, data := r.upload(100)
	r.server.Put(r.keyOf(truncated), data[:10])
	r.mustPrune(Retention{Keep: 1, StoreCreated: created})
	r.wantDownload(good, goodData)

	flipped, data := r.upload(100)
	data[0] ^= 1
	r.server.Put(r.keyOf(flipped), data)
	if _, _, err := r.Prune(t.Context(), Retention{Keep: 1, StoreCreated: created}); !errors.Is(err, backup.ErrBad) {
		t.Errorf("got %v; want ErrBad", err)
	}
	r.wantDownload(good, goodData)
}

// A listing that overlaps with another process's upload and pruning shows the new backup.
func TestListDuringPruning(t *testing.T) {
	r := newRig(t)
	r.upload(1)
	var overlapped atomic.Bool
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if strings.HasSuffix(q.URL.Path, manifestSuffix) && !overlapped.Swap(true) {
			r.upload(1)
			r.prune(1)
		}
		next.ServeHTTP(w, q)
	})
	reader := *r
	reader.Folder = clientOf(r.server).Folder(prefix, r.key.Public())
	reader.wantVerified(2)
}

func (r *rig) uploadKind(unscheduled bool) Backup { return r.uploadAt(created, unscheduled) }

func (r *rig) uploadAt(at time.Time, unscheduled bool) Backup {
	l, _ := r.local(10)
	l.Manifest.At, l.Manifest.Unscheduled = at.UTC(), unscheduled
	return testkit.Must(r.Upload(r.Context(), r.key, l, nil))
}

func TestGeneratedRetention(t *testing.T) {
	first := newRig(t)
	first.imitate(bucketRules{versioned: true})
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r, random, keep := newRelay(t, first.server), rand.New(rand.NewPCG(seed, 0)), int(seed)%3+1
			zone := time.FixedZone("", -7*3600)
			history, at := backuptest.History{KeepDaily: int(seed) / 3 * 3}, created.In(zone)
			for range 10 {
				unscheduled := random.IntN(5) < 3
				at = at.Add(time.Duration(random.IntN(24)) * time.Hour)
				history.Add(r.uploadAt(at, unscheduled).Receipt.N, at, unscheduled)
				r.mustPrune(Retention{Keep: keep, KeepDaily: history.KeepDaily, Zone: zone, StoreCreated: created})
				r.wantVerified(history.Kept(keep)...)
				testkit.EqualSlices(t, "old versions", r.hidden(), nil)
			}
			r.mustPrune(Retention{Keep: 1, KeepAll: true, StoreCreated: created})
			r.wantVerified(history.Kept(keep)...)
		})
	}
}

func TestUnscheduledBackupsSpareTheVersionsOfAScheduledOne(t *testing.T) {
	r := newRig(t)
	r.imitate(bucketRules{versioned: true})
	key := r.keyOf(r.uploadKind(false))
	r.server.Delete(key + manifestSuffix)
	r.server.Delete(key)
	r.uploadKind(true)
	r.prune(1)
	testkit.EqualSlices(t, "old versions", slices.Compact(slices.Sorted(slices.Values(r.hidden()))), []string{key, key + manifestSuffix})
}

func TestVersionsOfADeletedDailyBackupStay(t *testing.T) {
	r := newRig(t)
	r.imitate(bucketRules{versioned: true})
	key := r.keyOf(r.uploadAt(created, false))
	r.server.Delete(key + manifestSuffix)
	r.server.Delete(key)
	r.uploadAt(created.AddDate(0, 0, 1), false)
	r.mustPrune(Retention{Keep: 1, KeepDaily: 2, StoreCreated: created})
	testkit.EqualSlices(t, "old versions", slices.Compact(slices.Sorted(slices.Values(r.hidden()))), []string{key, key + manifestSuffix})
}
