package offsite

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const day = 24 * time.Hour

// memoryMember is a store's saved state.
type memoryMember struct {
	mu    sync.Mutex
	state []byte
	place string
	taken []string
}

func (m *memoryMember) RecentBackups(context.Context) ([]string, error) { return m.taken, nil }

func (m *memoryMember) Load(context.Context) ([]byte, string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state, m.place, nil
}

func (m *memoryMember) Swap(_ context.Context, old, next []byte) (bool, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !bytes.Equal(m.state, old) {
		return false, nil
	}
	m.state = next
	return true, nil
}

// as returns another process with the same key and bucket. Without a member, it writes as 0.7.0 does.
func (r *rig) as(m *memoryMember) *rig {
	other := *r
	other.Folder, other.taken = clientOf(r.server).Folder(prefix, r.key.Public()), r.taken+50
	if m != nil {
		other.Folder = other.As(m, r.key)
	}
	r.taken += 10
	return &other
}

func (r *rig) prune(keep int) {
	r.Helper()
	r.mustPrune(Retention{Keep: keep, StoreCreated: created})
}

func (r *rig) mustPrune(retention Retention) {
	r.Helper()
	if _, _, err := r.Prune(r.Context(), retention); err != nil {
		r.Fatal(err)
	}
}

func (r *rig) checkIn(now time.Time, resumed bool) Conflict {
	r.Helper()
	if err := r.CheckIn(r.Context(), now, resumed); err != nil {
		r.Fatal(err)
	}
	return ConflictIn(r.member.(*memoryMember).state)
}

// bucketClock makes listings show the times of a clock that the test moves.
type bucketClock struct {
	*testkit.Clock
	mu      sync.Mutex
	written map[string]time.Time // by base name
	onWrite func(method, name string)
}

var listedTime = regexp.MustCompile(`(?s)([\w.-]+)</Key>\s*<LastModified>[^<]+`)

func newBucketClock(server *s3test.Server) *bucketClock {
	c := &bucketClock{Clock: testkit.NewClock(created), written: map[string]time.Time{}, onWrite: func(string, string) {}}
	server.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if r.Method != http.MethodGet {
			c.written[path.Base(r.URL.Path)] = c.Now()
			c.onWrite(r.Method, path.Base(r.URL.Path))
		}
		if !r.URL.Query().Has("list-type") {
			next.ServeHTTP(w, r)
			return
		}
		listing := httptest.NewRecorder()
		next.ServeHTTP(listing, r)
		_, _ = w.Write(listedTime.ReplaceAllFunc(listing.Body.Bytes(), func(entry []byte) []byte {
			name := string(listedTime.FindSubmatch(entry)[1])
			return []byte(name + "</Key><LastModified>" + c.written[name].Format(time.RFC3339))
		}))
	})
	return c
}

// Every backup here has the same time, so only the numbers keep the names apart.
func TestSimultaneousUploadsGetDifferentNames(t *testing.T) {
	r := newRig(t)
	var uploads sync.WaitGroup
	relays := []*rig{r.as(&memoryMember{place: "a"}), r.as(&memoryMember{place: "b"})}
	done := make([][]Backup, len(relays))
	for i, relay := range relays {
		uploads.Go(func() {
			for len(done[i]) < 5 {
				l, _ := relay.local(100)
				b, err := relay.Upload(t.Context(), r.key, l, nil)
				if errors.Is(err, ErrUnavailable) && strings.Contains(err.Error(), "keeps writing") {
					continue
				}
				if err != nil || b.Receipt.SHA256 != l.Manifest.SHA256 {
					t.Errorf("got %+v, %v; want the backup that was sent", b, err)
					return
				}
				done[i] = append(done[i], b)
				relay.prune(10)
			}
		})
	}
	uploads.Wait()
	all := testkit.Must(r.ListAll(t.Context()))
	if len(all) != 10 || slices.ContainsFunc(all, func(b Backup) bool { return !b.Verified }) {
		t.Errorf("got %+v; want 10 good backups", all)
	}
}

func TestPruneSparesAnotherRelaysUpload(t *testing.T) {
	r := newRig(t)
	original, other := r.as(&memoryMember{place: "a"}), r.as(&memoryMember{place: "b"})
	failed, _ := original.upload(100)
	r.server.Delete(r.keyOf(failed) + manifestSuffix)
	original.prune(1)
	running, _ := original.upload(100)
	r.server.Delete(r.keyOf(running) + manifestSuffix)
	testkit.Must(r.server.S3.NewMultipartUpload(t.Context(), s3test.Bucket, r.keyOf(running), minio.PutObjectOptions{}))
	other.upload(100)
	other.prune(1)
	if keys := r.server.Keys(); slices.Contains(keys, r.keyOf(failed)) || !slices.Contains(keys, r.keyOf(running)) || len(r.server.Uploads()) != 1 {
		t.Errorf("got %q and uploads %q; want only the relay's own leftover removed", keys, r.server.Uploads())
	}
}

func TestObjectsOfTheEarlierVersion(t *testing.T) {
	r := newRig(t)
	clock := newBucketClock(r.server)
	r.upload(100)
	r.record(1, "a", 0)
	clock.Advance(30 * day) // idle, but perhaps still running

	upgraded := r.as(&memoryMember{place: "a"})
	upgraded.record(2, "", 1)
	upgraded.record(3, "a", 0)
	if c := upgraded.checkIn(clock.Now(), true); c != (Conflict{}) {
		t.Errorf("after the upgrade: got %+v; want no conflict", c)
	}
	upgraded.upload(100)
	upgraded.prune(1)
	upgraded.wantVerified(2, 1)

	r.upload(100) // the earlier version is still running somewhere
	r.record(4, "ab", 0)
	upgraded.wantVerified(2, 1)
	if c := upgraded.checkIn(clock.Now(), false); !c.Until.After(clock.Now()) || c.Host != "" {
		t.Errorf("beside the earlier version: got %+v; want a conflict", c)
	}
	r.wantRecords(0, 4, 3) // it may be the original

	clock.Advance(abandonedAfter + day)
	upgraded.upload(100)
	upgraded.prune(1)
	if all := testkit.Must(r.ListAll(t.Context())); len(all) != 1 {
		t.Errorf("once it is gone: got %d backups; want 1", len(all))
	}
}

func TestRecoveryAfterARollbackToTheEarlierVersion(t *testing.T) {
	r := newRig(t)
	upgraded := r.as(&memoryMember{place: "a"})
	upgraded.upload(100)
	for range 3 { // which reserves numbers that it does not use
		upgraded.record(1, "a", 0)
	}
	r.upload(100)
	r.record(2, "ab", 0)
	r.wantVerified(2, 1)
	r.wantRecords(0, 2)
}

func TestRecoveryAfterARollbackAndASecondUpgrade(t *testing.T) {
	r := newRig(t)
	member := &memoryMember{place: "a"}
	upgraded := r.as(member)
	upgraded.upload(100)
	own, _ := r.upload(100)
	member.taken = []string{own.Receipt.SHA256}
	r.upload(100) // by a copy that also runs the earlier version
	upgraded.checkIn(created, true)
	upgraded.wantVerified(2, 1)
	r.wantVerified(2, 1)
}

func TestDamagedWriterLosesNoRevocation(t *testing.T) {
	r := newRig(t)
	member := &memoryMember{place: "a"}
	original, other := r.as(member), r.as(&memoryMember{place: "b"})
	original.record(1, "a", 0)
	other.record(2, "a", 0)
	original.record(3, "ab", 0)
	other.record(4, "a", 0)
	r.server.Put(r.at.join(writerPrefix+parseMembership(member.state).ID).Key, []byte("{"))
	r.wantRecords(0, 3, 4)
	original.checkIn(created, false)
	r.wantRecords(0, 3)
}

func TestTakeOver(t *testing.T) {
	r := newRig(t)
	old, replacement := r.as(&memoryMember{place: "a"}), r.as(&memoryMember{place: "b"})
	old.record(1, "a", 0)
	replacement.record(2, "ab", 0)
	old.checkIn(created, false) // the lost machine comes back
	if c := replacement.checkIn(created, false); !c.Copy {
		t.Fatalf("got %+v; want the replacement taken for the copy", c)
	}
	if got := r.adviceOf(r.Folder); len(got) != 1 || !strings.Contains(got[0], "two relays") {
		t.Errorf("got warnings %q; want one about two relays", got)
	}
	if err := replacement.TakeOver(t.Context()); err != nil {
		t.Fatal(err)
	}
	if c := replacement.checkIn(created, false); c != (Conflict{}) {
		t.Errorf("after the take-over: got %+v; want no conflict", c)
	}
	if c := old.checkIn(created, false); !c.Copy {
		t.Errorf("got %+v; want the old relay to be the copy", c)
	}
	r.wantRecords(0, 2)
}

func TestReadOnlyClientSendsNoWrite(t *testing.T) {
	r := newRig(t)
	r.upload(100)
	b, data := r.upload(100)
	testkit.Must(r.server.S3.NewMultipartUpload(t.Context(), s3test.Bucket, r.keyOf(b), minio.PutObjectOptions{}))
	newBucketClock(r.server).onWrite = func(method, name string) { t.Errorf("got %s %s; want no write", method, name) }
	config := configOf(r.server)
	config.ReadOnly = true
	r.Folder = NewClient(config).Folder(prefix, r.key.Public())
	r.wantDownload(b, data)

	ctx := t.Context()
	l, _ := r.local(100)
	_, upload := r.Upload(ctx, r.key, l, nil)
	_, record := r.PutRecord(ctx, Record{}, PutOptions{Key: r.key})
	_, _, prune := r.Prune(ctx, Retention{Keep: 1, StoreCreated: created})
	// This only has the upload to abort. MinIO lists it in a pass whose errors do not count.
	if _, _, err := r.Prune(ctx, Retention{Keep: 2, StoreCreated: created}); err != nil && !errors.Is(err, ErrReadOnly) || len(r.server.Uploads()) != 1 {
		t.Errorf("abort: got %v and the uploads %q; want the upload kept", err, r.server.Uploads())
	}
	for name, err := range map[string]error{"upload": upload, "record": record, "prune": prune,
		"probe": r.Client().Probe(ctx, prefix), "mark": r.Mark(ctx, r.key, b, damageReport(b), nil),
		"check-in": r.As(&memoryMember{place: "a"}, r.key).CheckIn(ctx, created, false),
	} {
		if !errors.Is(err, ErrReadOnly) {
			t.Errorf("%s: got %v; want ErrReadOnly", name, err)
		}
	}
}

func damageReport(b Backup) backup.Report {
	r, _ := FailedDownload(b, &badObjectError{reason: "its SHA-256 differs from its manifest"})
	return r
}
