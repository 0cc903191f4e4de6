package offsite

import (
	"fmt"
	"net/http"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// segmentBucket has one generation, whose segments have a message each.
type segmentBucket struct {
	server *s3test.Server
	folder *Folder
	ids    []string
}

func newSegmentBucket(t testing.TB, segments int) *segmentBucket {
	key, server := testkit.Must(wire.GenerateKey()), s3test.Start(t)
	b := &segmentBucket{server: server, folder: clientOf(server).Folder(prefix, key.Public())}
	const name = "000000000000001-1-writer"
	for n := range int64(segments) {
		s, id := segment{n: n + 1, part: partNew, expires: neverExpires}, fmt.Sprint("message ", n)
		body := testkit.Must(sealSegment(key, segmentHeader{Name: name + "/" + s.objectName()}, []store.Item{testMessage(id, created)}, nil))
		server.Put(b.folder.mailAt().join(name).join(s.objectName()).Key, body)
		b.ids = append(b.ids, id)
	}
	return b
}

// wantAllRead checks that all the mail is read, in order.
func (b *segmentBucket) wantAllRead(t testing.TB) {
	t.Helper()
	var got []string
	reader := MailReader{Has: Segments{}, Now: created, Add: func(items []store.Item) error {
		got = append(got, items[0].ID)
		return nil
	}}
	lost, err := reader.Read(t.Context(), b.folder)
	testkit.NoError(t, append(lost, err)...)
	testkit.EqualSlices(t, "the mail", got, b.ids)
}

// segmentNumber returns the number of the segment that a request is for, or 0.
func segmentNumber(q *http.Request) int64 {
	s, _ := parseSegmentName(path.Base(q.URL.Path))
	return s.n
}

func TestManySmallSegmentsAreDownloadedAtOnce(t *testing.T) {
	t.Parallel()
	const atOnce = 128 // 4,000 segments then take 32 round trips
	b := newSegmentBucket(t, 2*atOnce)
	var waiting atomic.Int64
	all := make(chan struct{})
	b.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if segmentNumber(q) > atOnce { // these wait for each other
			if waiting.Add(1) == atOnce {
				close(all)
			}
			select {
			case <-all:
			case <-q.Context().Done():
			}
		}
		next.ServeHTTP(w, q)
	})
	b.wantAllRead(t)
}

func TestFewLargeSegmentsAreDownloadedAtOnce(t *testing.T) {
	t.Parallel()
	w := downloadWindow{folder: newSegmentBucket(t, 0).folder}
	list := make([]segment, maxSegmentReads)
	for size, want := range map[int64]int{readAhead / 4: 4, readAhead + 1: 1} {
		for i := range list {
			list[i].listed.size = size
		}
		w.fill(t.Context(), list, maxSegmentReads)
		testkit.Equal(t, fmt.Sprint("downloads of ", size, " bytes"), len(w.started), want)
		w.stop()
	}
}

func TestThrottledDownloadsLoseNoSegment(t *testing.T) {
	t.Parallel()
	b := newSegmentBucket(t, 100)
	var attempts atomic.Int64
	b.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if segmentNumber(q) == 60 && attempts.Add(1) <= maxAttempts { // as often as one download is retried
			s3test.Fail(w, http.StatusServiceUnavailable, "SlowDown")
			return
		}
		next.ServeHTTP(w, q)
	})
	b.wantAllRead(t)
}

// On a slow link, one of many downloads may time out, which the client remembers for a while.
func TestTimeoutAmongManyDownloadsLosesNoSegment(t *testing.T) {
	t.Parallel()
	b := newSegmentBucket(t, 40)
	starved := Location{s3test.Bucket, b.server.Keys()[20]}
	b.folder.client.slowFailures.Store(starved, slowFailure{ErrUnavailable, testkit.Timeout, neverExpires})
	b.wantAllRead(t)
}

func BenchmarkReadSmallSegments(b *testing.B) {
	bucket := newSegmentBucket(b, 4000)
	bucket.server.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		time.Sleep(80 * time.Millisecond)
		next.ServeHTTP(w, q)
	})
	for b.Loop() {
		bucket.wantAllRead(b)
	}
}
