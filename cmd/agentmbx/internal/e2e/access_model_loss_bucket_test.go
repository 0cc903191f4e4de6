package e2e

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// maxGenerations is how many copies of its mail a relay may leave in a bucket that refuses deletes.
const maxGenerations = 3

// bucketFault is a way in which the bucket of a lossScenario behaves.
type bucketFault struct {
	name          string
	handle        s3test.Fault
	allowsUploads bool
}

var (
	noFault        = &bucketFault{name: "works", allowsUploads: true}
	deletesRefused = &bucketFault{name: "refuses deletes", handle: faultIf(isDelete, reject)}
	mailRefused    = &bucketFault{name: "refuses every request for mail", handle: faultIf(isForMail, reject)}

	bucketFaults = []*bucketFault{deletesRefused, deletesRefused, mailRefused,
		{name: "is slow", allowsUploads: true, handle: respondSlowly},
		{name: "fails uploads of mail", handle: faultIf(isMailUpload, s3test.Down)},
		{name: "stores mail, and loses the response", handle: faultIf(isMailUpload, loseResponse)},
	}
)

func isDelete(r *http.Request) bool { return r.Method == http.MethodDelete }

func isForMail(r *http.Request) bool {
	return strings.Contains(r.URL.Path+r.URL.Query().Get("prefix"), "-mail/")
}

func isMailUpload(r *http.Request) bool { return r.Method == http.MethodPut && isForMail(r) }

// faultIf applies a fault only to the requests that match.
func faultIf(matches func(*http.Request) bool, fault s3test.Fault) s3test.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if matches(r) {
			fault(w, r, next)
		} else {
			next.ServeHTTP(w, r)
		}
	}
}

func respondSlowly(w http.ResponseWriter, r *http.Request, next http.Handler) {
	delay := 20 * time.Millisecond
	if isForMail(r) {
		delay *= 10
	}
	time.Sleep(delay)
	next.ServeHTTP(w, r)
}

func loseResponse(_ http.ResponseWriter, r *http.Request, next http.Handler) {
	next.ServeHTTP(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}

func (l *lossScenario) setFault(f *bucketFault) {
	l.logf("the bucket %s", f.name)
	l.fault = f
	l.relay.bucket.SetFault(f.handle)
	l.noteFault()
}

func (l *lossScenario) noteFault() {
	if l.fault != noFault {
		l.faulted = l.relay.process
	}
}

func (l *lossScenario) changeFault() bool {
	if l.fault == noFault {
		l.setFault(l.pick(bucketFaults))
	} else {
		l.setFault(noFault)
	}
	return true
}

// listSegments returns the keys of the waiting mail in the bucket.
func (l *lossScenario) listSegments() []string {
	return matching(l.relay.bucket.Keys(), func(key string) bool { return strings.Contains(key, "-mail/") })
}

func (l *lossScenario) countGenerations() int {
	folders := map[string]bool{}
	for _, key := range l.listSegments() {
		folders[path.Dir(key)] = true
	}
	return len(folders)
}

// restartOften restarts a relay whose bucket refuses deletes. Each start would add a copy of all its mail.
func (l *lossScenario) restartOften() bool {
	if l.fault != deletesRefused || l.noIdentity || l.newFolders { // it would not yet try to delete
		return false
	}
	l.sendAndVanish()
	l.stopRelay() // a merge may have just asked for another generation
	limit := max(l.countGenerations()+1, maxGenerations)
	l.startRelay()
	for range limit + 1 {
		l.stopRelay()
		l.startRelay()
		l.relay.WaitUntil("the relay has uploaded its mail or given up", func() bool {
			status := l.relay.status().Offsite.Mail
			return !status.Through.IsZero() || status.Error != ""
		})
	}
	l.awaitCondition("bucket-mail-undeleted")
	l.awaitCondition("bucket-mail-failing")
	if got := l.countGenerations(); got > limit {
		l.t.Fatalf("got %d generations of mail in a bucket that refuses deletes; want at most %d", got, limit)
	}
	l.reach(pileUpStopped)
	return true
}

// awaitSmallBucket restarts the relay, which must then leave only its waiting mail in the bucket, once.
func (l *lossScenario) awaitSmallBucket() bool {
	for restarts := 0; restarts == 0 || !l.hasOnlyWaitingMail(); restarts++ {
		if restarts == 2 { // a late merge may have added to the first new generation
			l.t.Fatalf("got the messages %v in %q; want only the waiting mail", l.listCopiedMail(), l.listSegments())
		}
		l.stopRelay()
		earlier := slices.DeleteFunc(l.listSegments(), l.mayBeUnknown)
		l.startRelay()
		l.relay.WaitUntil("the earlier copies of mail are removed", func() bool {
			time.Sleep(100 * time.Millisecond) // this can take minutes
			return !slices.ContainsFunc(l.listSegments(), func(key string) bool { return slices.Contains(earlier, key) })
		})
		testkit.NoError(l.t, l.checkMail())
	}
	return true
}

// mayBeUnknown reports whether a segment is a generation without mail from before the last loss.
// It stays for two days if the store that has gone back in time does not know it.
func (l *lossScenario) mayBeUnknown(key string) bool {
	number, _, _ := strings.Cut(path.Base(path.Dir(key)), "-")
	began := testkit.Must(strconv.ParseInt(number, 10, 64))
	return path.Base(key) == "000000001-end-0" && began <= l.lastLoss.UnixMilli()
}

func (l *lossScenario) hasOnlyWaitingMail() bool {
	return slices.EqualFunc(l.listCopiedMail(), l.presentMail(), func(number int, m *trackedMail) bool { return number == m.number })
}

// listCopiedMail returns the numbers of the messages in the bucket, in order and once for each segment.
func (l *lossScenario) listCopiedMail() (numbers []int) {
	for _, key := range l.listSegments() {
		payload := l.readSegment(key)
		for _, m := range l.tracked {
			if bytes.Contains(payload, m.wire) {
				numbers = append(numbers, m.number)
			}
		}
	}
	slices.Sort(numbers)
	return numbers
}

// readSegment returns the decrypted payload of a segment, or nil if it has none or was just removed.
func (l *lossScenario) readSegment(key string) []byte {
	if strings.Contains(path.Base(key), "-end-") {
		return nil
	}
	body, _, _, err := l.relay.bucket.S3.GetObject(l.t.Context(), s3test.Bucket, key, minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil
	}
	testkit.Succeeds(l.t, "get "+key, err)
	defer body.Close()
	object := testkit.Must(io.ReadAll(body))
	_, payload, _ := bytes.Cut(object, []byte("\x00"))
	compressed := testkit.Must(age.Decrypt(bytes.NewReader(payload), l.relay.identity))
	return testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(compressed))))
}
