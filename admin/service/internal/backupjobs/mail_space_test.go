package backupjobs

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// refusal is a provider's response to an upload that does not fit.
type refusal struct {
	status int
	code   string
}

var (
	quotaExceeded = refusal{http.StatusForbidden, "QuotaExceeded"}
	unknownCode   = refusal{http.StatusForbidden, "AccountProblem"}
)

// usedBytes includes old versions.
func (w *mailWorld) usedBytes() (n int64) {
	for o := range w.server.S3.ListObjectsIter(w.t.Context(), s3test.Bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		n += o.Size
	}
	return n
}

// limitSpace gives the bucket a quota that leaves the given number of bytes free.
func (w *mailWorld) limitSpace(free int64, with refusal) {
	quota := w.usedBytes() + free
	w.setFault(func(out http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodPut && w.usedBytes()+q.ContentLength > quota {
			s3test.Fail(out, with.status, with.code)
			return
		}
		next.ServeHTTP(out, q)
	})
}

// sendLarge queues an item that takes about 20 kB in the bucket.
func (r *mailRig) sendLarge(to, id string) relay.ItemRef {
	now, body, ref := r.clock.Now(), make([]byte, 20_000), relay.ItemRef{Target: hostKey(to), ID: id}
	rand.Read(body)
	r.update(func(tx store.Tx) (err error) {
		ref.Seq, err = tx.Insert(store.Item{Target: ref.Target, Sender: hostKey("job"), SenderHost: "job", Kind: store.KindEnvelope, ID: id,
			Hash: wire.Hash(body), AcceptedAt: now, ExpiresAt: now.Add(testRetention), Wire: body})
		return err
	})
	return ref
}

var threeMessages = []string{"first", "second", "third"}

// copyThree uploads a segment for each of threeMessages.
func (r *mailRig) copyThree() {
	r.enrol("thief", "acme")
	for _, id := range threeMessages {
		r.sendLarge(laptop, id)
		r.settle()
	}
}

func (r *mailRig) revokeThief() {
	testkit.Must(r.Relay.RevokeHost(r.t.Context(), hostKey("thief"), testAction))
}

// syncAndSettle is one attempt to sync the record, and the work on the mail that follows it.
func (r *mailRig) syncAndSettle() error {
	err := r.syncRecord(r.t.Context(), true)
	r.noteSync(r.t.Context(), err)
	r.upload()
	if r.hasSynced() {
		r.settle()
	}
	return err
}

// wantRefusedSyncs checks that the bucket keeps refusing the record, and that no segment goes.
func (r *mailRig) wantRefusedSyncs() {
	r.t.Helper()
	before := r.segments()
	for range 3 {
		testkit.ErrorIs(r.t, "the sync", r.syncAndSettle(), offsite.ErrRejected)
	}
	testkit.EqualSlices(r.t, "the segments", r.segments(), before)
}

// wantRevocationUploaded checks that the record is refused once, and accepted next time.
func (r *mailRig) wantRevocationUploaded() {
	r.t.Helper()
	testkit.ErrorIs(r.t, "the first sync", r.syncAndSettle(), offsite.ErrRejected)
	testkit.NoError(r.t, r.syncAndSettle())
	testkit.Equal(r.t, "pending changes", testkit.Must(store.View(r.t.Context(), r.store, relay.PendingAccessChange)).Count, 0)
}

func (w *mailWorld) wantLoss() {
	w.t.Helper()
	_, lost := w.recoverable()
	testkit.Contains(w.t, "the losses of a recovery", fmt.Sprint(lost), "too full")
}

func TestDeliveredMailLeavesAFullBucket(t *testing.T) {
	for _, with := range []refusal{quotaExceeded, unknownCode, {http.StatusInsufficientStorage, "Other"}, {http.StatusNotImplemented, "Other"}} {
		t.Run(fmt.Sprint(with), func(t *testing.T) {
			r := newMailRig(t)
			r.copyThree()
			r.limitSpace(0, with)
			r.sendLarge("desk", "refused")
			r.settle()
			r.wantNotices("bucket-mail-failing")
			r.wantRecoverable(threeMessages...)

			r.collect()
			r.settle()
			r.settle()
			r.wantRecoverable("refused")
			r.wantNotices()
		})
	}
}

func TestFullBucketEmptiesItselfAfterARestart(t *testing.T) {
	for name, prepare := range map[string]func(*mailRig){
		"delivered":  (*mailRig).collect,
		"turned off": func(r *mailRig) { r.off = true },
	} {
		for _, with := range []refusal{quotaExceeded, unknownCode} {
			t.Run(fmt.Sprint(name, with), func(t *testing.T) {
				r := newMailWorld(t).newMachine()
				testkit.NoError(t, r.server.S3.EnableVersioning(t.Context(), s3test.Bucket))
				r.start()
				r.copyThree()
				r.limitSpace(0, with)
				prepare(r)
				r.revokeThief()
				r.kill()
				r.open()
				r.wantRevocationUploaded()
				r.wait(maxListingLag)
				testkit.EqualSlices(t, "segments", r.segments(), nil)
				r.wantNotices()
			})
		}
	}
}

func TestReplacedGenerationLeavesAFullBucketAfterARestart(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.uploader.renew.Store(true)
	r.upload() // no review follows
	r.limitSpace(0, quotaExceeded)
	r.revokeThief()
	r.kill()
	r.open()
	testkit.ErrorIs(t, "the sync", r.syncAndSettle(), offsite.ErrFull)
	testkit.Equal(t, "generations", r.generations(), 1)
	r.wantRecoverable(threeMessages...)
}

func TestHalfRemovedDeliveredMailIsNoLoss(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.limitSpace(0, quotaExceeded)
	r.collect()
	r.refuse.Store(new(func(q *http.Request) bool {
		return q.Method == http.MethodDelete && strings.Contains(q.URL.Path, "000000003-new")
	}))
	r.noteSync(t.Context(), r.syncRecord(t.Context(), true))
	r.upload()
	r.wantRecoverable("first", "second")
}

func TestSmallerGenerationReplacesOneThatDoesNotFit(t *testing.T) {
	r := newMailRig(t)
	r.sendItem("job", "desk", "waiting", 0)
	for i := range 5 {
		r.sendLarge(laptop, fmt.Sprint(i))
	}
	r.settle()
	r.limitSpace(10_000, quotaExceeded)
	r.sendLarge(laptop, "refused")
	r.settle()
	r.collect()
	r.settle()
	r.wantRecoverable("waiting")
	r.wantNotices()
	testkit.Equal(t, "generations", r.generations(), 1)
}

func TestRecoveryReportsMailThatAFullBucketRefused(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.limitSpace(5000, quotaExceeded)
	r.sendLarge(laptop, "refused")
	r.settle()
	r.wantLoss()
	texts, _ := r.wantNotices("bucket-mail-failing")
	testkit.Contains(t, "the notice", texts, "the bucket is full")

	r.settle()
	r.takeRequests()
	r.settle()
	testkit.EqualSlices(t, "the requests of a later round", r.takeRequests(), []string{http.MethodPut, http.MethodGet})

	r.fault.Store(nil)
	r.send("later")
	r.wait(maxListingLag)
	r.wantRecoverable("first", "second", "third", "refused", "later")
	r.wantNotices()
}

// The marker of a gap arrives, and the relay never learns that.
func TestGapMarkerWithoutAResponse(t *testing.T) {
	loseResponse := func(t *testing.T) *mailRig {
		r := newMailRig(t)
		r.copyThree()
		r.setFault(func(out http.ResponseWriter, q *http.Request, next http.Handler) {
			switch {
			case q.Method != http.MethodPut:
				next.ServeHTTP(out, q)
			case q.ContentLength > 5000:
				s3test.Fail(out, quotaExceeded.status, quotaExceeded.code)
			default:
				next.ServeHTTP(httptest.NewRecorder(), q)
				s3test.Fail(out, http.StatusBadRequest, "BadDigest")
			}
		})
		r.sendLarge(laptop, "refused")
		r.upload()
		r.wantLoss()
		return r
	}
	t.Run("the generation can still leave the full bucket", func(t *testing.T) {
		r := loseResponse(t)
		r.limitSpace(0, quotaExceeded)
		r.collect()
		r.revokeThief()
		r.kill()
		r.open()
		r.wantRevocationUploaded()
	})
	t.Run("the generation continues after it", func(t *testing.T) {
		r := loseResponse(t)
		r.fault.Store(nil)
		r.send("later")
		r.wait(maxListingLag)
		r.wantRecoverable("first", "second", "third", "refused", "later")
		r.wantNotices()
	})
}

// A damaged generation stays until it expires, which would keep this bucket full.
func TestGenerationWithAGapIsMergedAndRemoved(t *testing.T) {
	r := newMailRig(t)
	putBack := r.snapshot()
	r.copyThree()
	r.limitSpace(5000, quotaExceeded)
	r.sendLarge(laptop, "refused")
	r.settle()
	r.wantLoss()
	r.kill()
	putBack(r)

	r.fault.Store(nil)
	r.start()
	r.wait(rivalTime)
	r.wantWaiting(threeMessages...)
	r.wantNotices()
	r.wantRecoverable(threeMessages...)
	testkit.Equal(t, "generations", r.generations(), 1)
}

// Others may have used up a shared quota, and MinIO counts deleted objects for a while.
func TestRemovedMailIsReportedEvenIfTheBucketAcceptsNothing(t *testing.T) {
	r := newMailRig(t)
	r.enrol("thief", "acme")
	r.send("only")
	r.settle()
	r.limitSpace(-r.usedBytes(), quotaExceeded)
	r.revokeThief()
	for range 3 {
		testkit.ErrorIs(t, "the sync", r.syncAndSettle(), offsite.ErrFull)
		r.wantLoss()
	}

	r.fault.Store(nil)
	testkit.NoError(t, r.syncAndSettle())
	r.wantRecoverable("only")
	testkit.Equal(t, "generations", r.generations(), 1)
}

// The store had the generation's end at its backup, so the gap before that end says nothing.
func TestRemovedMailIsReportedAfterALaterBackup(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	inBackup := testkit.Must(store.View(t.Context(), r.store, readSegments))
	r.send("later")
	r.settle()
	r.limitSpace(-r.usedBytes(), quotaExceeded)
	r.revokeThief()
	testkit.ErrorIs(t, "the sync", r.syncAndSettle(), offsite.ErrFull)

	reader := offsite.MailReader{Has: inBackup, Now: r.clock.Now(), Add: func([]store.Item) error { return nil }}
	testkit.NoError(t, testkit.Must(reader.Read(t.Context(), r.folder()))...)
	testkit.Contains(t, "the loss", fmt.Sprint(reader.Unfinished()), "too full")
}

func TestGenerationWhoseMailWasRemovedReplacesNothing(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.refuseMethods(http.MethodDelete)
	r.restart()
	for _, key := range r.segments() {
		if strings.Contains(key, "-base-") {
			r.server.Delete(key)
		}
	}
	ids, _ := r.recoverable()
	testkit.EqualSlices(t, "the mail of the earlier generation", ids, threeMessages)
	r.wantLoss()
}

func TestWaitingMailMakesWayOnlyIfAccessIsTakenAway(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.limitSpace(0, quotaExceeded)
	invite, _, err := r.Relay.CreateInvite(t.Context(), 1, time.Hour, testAction)
	testkit.NoError(t, err)
	r.wantRefusedSyncs()

	_, _, err = r.Relay.RevokeInvite(t.Context(), invite.ID, testAction)
	testkit.NoError(t, err)
	r.wantRevocationUploaded()
	r.wantLoss()
}

func TestWaitingMailMakesWayForARevocation(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart ", restart), func(t *testing.T) {
			r := newMailRig(t)
			r.copyThree()
			r.limitSpace(0, quotaExceeded)
			if restart {
				r.kill()
				r.open()
			}
			r.wantRefusedSyncs() // no revocation waits yet

			r.revokeThief()
			testkit.ErrorIs(t, "the sync", r.syncAndSettle(), offsite.ErrFull)
			testkit.Equal(t, "segments before the record's upload", len(r.segments()), 1)
			r.wantLoss()
			testkit.NoError(t, r.syncAndSettle())
			r.wantLoss()
			texts, status := r.wantNotices("bucket-mail-failing")
			testkit.Contains(t, "the notice", texts, "removed waiting mail")
			testkit.Equal(t, "copied through", status.Through, time.Time{})

			r.fault.Store(nil)
			r.settle()
			r.wantRecoverable(threeMessages...)
			r.wantNotices()
			testkit.Equal(t, "generations", r.generations(), 1)
		})
	}
}

func TestRemovedMailIsNoLossOnceItIsDelivered(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.limitSpace(0, quotaExceeded)
	r.revokeThief()
	r.wantRevocationUploaded()
	r.collect()
	r.settle()
	r.wait(maxListingLag)
	r.wantRecoverable()
	r.wantNotices()
}

func TestMailThatMayBeNeededStaysInAFullBucket(t *testing.T) {
	// Each case returns the relay that meets the full bucket. The original has threeMessages.
	for name, c := range map[string]struct {
		with    refusal
		prepare func(original *mailRig) *mailRig
	}{
		"the refusal has an unknown code": {unknownCode, func(r *mailRig) *mailRig { return r }},
		"the mail is held": {unknownCode, func(r *mailRig) *mailRig {
			r.enrol("desk", "acme")
			testkit.Must(r.Relay.Hold(r.t.Context(), []relay.ItemRef{r.sendLarge("desk", "held")}, testAction))
			r.settle()
			r.collect()
			return r
		}},
		"a copy on another machine": {quotaExceeded, func(original *mailRig) *mailRig {
			r := original.newMachine()
			original.snapshot()(r)
			r.open()
			r.collect()
			return r
		}},
		"a copy with the mail's copy turned off": {quotaExceeded, func(original *mailRig) *mailRig {
			r := original.newMachine()
			original.snapshot()(r)
			r.off = true
			r.open()
			return r
		}},
		"a snapshot that lacks a segment": {quotaExceeded, func(r *mailRig) *mailRig {
			r.goBack()
			r.open()
			r.collect()
			return r
		}},
		"a snapshot from before a check-in": {quotaExceeded, func(r *mailRig) *mailRig {
			putBack := r.snapshot()
			r.checkIn()
			r.kill()
			putBack(r)
			r.open()
			r.collect()
			return r
		}},
		"an original that has a successor": {quotaExceeded, func(r *mailRig) *mailRig {
			successor := r.newMachine()
			r.snapshot()(successor)
			r.kill()
			successor.open()
			successor.checkIn()
			r.open()
			return r
		}},
		"an append-only relay": {quotaExceeded, func(r *mailRig) *mailRig {
			r.kill()
			r.appendOnly = true
			r.open()
			r.collect()
			return r
		}},
		"versions cannot be deleted": {quotaExceeded, func(r *mailRig) *mailRig {
			testkit.NoError(r.t, r.server.S3.EnableVersioning(r.t.Context(), s3test.Bucket))
			r.checkIn()
			r.refuse.Store(new(func(q *http.Request) bool { return q.Method == http.MethodDelete && q.URL.Query().Has("versionId") }))
			r.kill()
			r.open()
			return r
		}},
	} {
		t.Run(name, func(t *testing.T) {
			original := newMailRig(t)
			original.copyThree()
			r := c.prepare(original)
			r.limitSpace(0, c.with)
			r.revokeThief()
			r.wantRefusedSyncs()
		})
	}
}

func TestReadOnlyRelayRemovesNoMail(t *testing.T) {
	r := newMailRig(t)
	r.copyThree()
	r.kill()
	r.readOnly = true
	r.open()
	r.collect()
	r.revokeThief()
	r.takeRequests()
	testkit.ErrorIs(t, "the sync", r.syncAndSettle(), offsite.ErrReadOnly)
	testkit.EqualSlices(t, "requests for mail", r.takeRequests(), nil)
}

func TestAdviceNamesTheFullBucket(t *testing.T) {
	for _, with := range []refusal{quotaExceeded, {http.StatusBadRequest, "XMinioAdminBucketQuotaExceeded"},
		{http.StatusForbidden, "storage_cap_exceeded"}, {http.StatusInsufficientStorage, "Other"}} {
		t.Run(with.code, func(t *testing.T) {
			r := newMailRig(t)
			r.limitSpace(0, with)
			r.send("refused")
			testkit.ErrorIs(t, "the sync", r.syncAndSettle(), offsite.ErrFull)
			found := testkit.Must(r.manager.CheckBucket(t.Context(), nil, LastBackup{})).Found
			testkit.Equal(t, "conditions", len(found), 2)
			for _, c := range found {
				advice := c.Text() + "; " + c.Next
				testkit.Contains(t, c.ID, advice, "the bucket is full")
				for _, wrong := range []string{"credentials", "permissions", "APPEND_ONLY"} {
					if strings.Contains(advice, wrong) {
						t.Errorf("%s mentions %s: %s", c.ID, wrong, advice)
					}
				}
			}
		})
	}
}
