package backupjobs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestOnlyMailThatWaitsIsUploaded(t *testing.T) {
	r := newMailRig(t)
	testkit.EqualSlices(t, "the requests of a start", r.takeRequests(), []string{http.MethodGet})

	r.send("collected")
	testkit.NoError(t, r.uploader.uploadNewMail(t.Context(), mailMinAge))
	r.collect()
	r.clock.Advance(30 * offsite.GenerationLife)
	r.settle()
	testkit.EqualSlices(t, "the requests while hosts are online or idle", r.takeRequests(), nil)

	r.send("first", "second")
	r.settle()
	r.settle()
	testkit.EqualSlices(t, "the requests for mail that waits, and for its generation's end", r.takeRequests(), []string{http.MethodPut, http.MethodPut})
	r.wantRecoverable("first", "second")
	sender := hostKey("job").String()
	if body := r.server.Get(r.segments()[0]); !bytes.Contains(body, []byte("age-encryption.org")) || bytes.Contains(body, []byte(sender)) {
		t.Errorf("the segment is not encrypted: %q", body)
	}
	_, status := r.wantNotices()
	testkit.Equal(t, "the status", status, admin.OffsiteMailStatus{On: true, Through: r.clock.Now().Add(-mailMinAge)})
}

func TestReceiptIsUploadedOnlyIfItsAckIsOverdue(t *testing.T) {
	r := newMailRig(t)
	r.takeRequests()
	r.queue(store.KindReceipt, "job", laptop, "acked late", 0)
	r.upload()
	r.upload()
	r.collect()
	r.upload()
	testkit.EqualSlices(t, "requests", r.takeRequests(), nil)

	r.queue(store.KindReceipt, "job", laptop, "before a message", 0)
	r.send("message")
	r.queue(store.KindReceipt, "job", laptop, "after it", 0)
	r.upload()
	r.wantRecoverable("before a message", "message")
	r.upload()
	r.upload()
	r.wantRecoverable("before a message", "message", "after it")
}

func TestCleanStopUploadsYoungMail(t *testing.T) {
	r := newMailRig(t)
	r.send("last")
	testkit.NoError(t, r.manager.FlushMail(t.Context()))
	r.wantRecoverable("last")
}

func TestStopStraightAfterAStartUploadsMail(t *testing.T) {
	for _, review := range []string{"has not begun", "is cancelled"} {
		t.Run("the review "+review, func(t *testing.T) {
			r := newMailRig(t)
			var ids []string
			for i := range 3 * maxGenerations {
				r.kill()
				r.open()
				r.upload()
				if review == "is cancelled" {
					r.checkIn()
					ctx, cancel := context.WithCancel(t.Context())
					cancel()
					_, err := r.keeper.review(ctx)
					testkit.ErrorIs(t, "the review", err, context.Canceled)
				}
				ids = append(ids, fmt.Sprint(i))
				r.send(ids[i])
				testkit.NoError(t, r.manager.FlushMail(t.Context()))
				r.wantRecoverable(ids...)
				if got := r.generations(); got > maxGenerations {
					t.Fatalf("got %d generations; want at most %d", got, maxGenerations)
				}
			}
		})
	}
}

func TestStopsStraightAfterAStartAddNoCopyIfDeletesAreRefused(t *testing.T) {
	r := newMailRig(t)
	r.refuseMethods(http.MethodDelete)
	r.send("waiting")
	r.settle()
	var err error
	for range 2 * maxGenerations {
		r.kill()
		r.open()
		r.upload()
		err = r.manager.FlushMail(t.Context())
	}
	testkit.ErrorIs(t, "the last stop", err, errMailPilesUp)
	testkit.Equal(t, "generations", r.generations(), maxGenerations)
	r.wantRecoverable("waiting")
}

func TestQuickRestartsStopIfDeletesAreRefused(t *testing.T) {
	r := newMailRig(t)
	r.refuseMethods(http.MethodDelete)
	r.send("waiting")
	r.settle()
	for range maxGenerations + 1 {
		r.kill()
		r.open()
		r.checkIn()
		r.review()
		r.upload() // no review follows
		if err := r.manager.FlushMail(t.Context()); !errors.Is(err, errMailPilesUp) {
			testkit.NoError(t, err)
		}
	}
	testkit.Equal(t, "generations", r.generations(), maxGenerations)
}

func TestReleasedMailIsUploadedAgain(t *testing.T) {
	r := newMailRig(t)
	r.enrol(laptop, "acme")
	held := []relay.ItemRef{r.sendItem("job", laptop, "held", 0)}
	testkit.Must(r.Relay.Hold(t.Context(), held, testAction))
	r.send("later")
	r.settle()
	r.wantRecoverable("held", "later")
	testkit.Must(r.Relay.Release(t.Context(), held, testAction))
	r.settle()
	testkit.Equal(t, "segments, with the end", len(r.segments()), 3)
}

func TestNewMailDoesNotWaitForALargeBase(t *testing.T) {
	r := newMailRig(t)
	var want []string
	for i := range 6 {
		want = append(want, fmt.Sprint("large ", i))
		r.sendItem("job", laptop, want[i], segmentBytes/2)
	}
	r.settle()
	u, ctx := r.uploader, t.Context()
	u.renew.Store(true)
	testkit.NoError(t, u.uploadNewMail(ctx, mailMinAge), u.continueBase(ctx))

	r.send("new")
	r.clock.Advance(mailEvery)
	testkit.NoError(t, u.uploadNewMail(ctx, mailMinAge))
	r.review()
	want = append(want, "new")
	testkit.Equal(t, "the base is unfinished", u.hasBaseLeft(), true)
	r.wantRecoverable(want...)

	r.settle()
	testkit.Equal(t, "generations", r.generations(), 1)
	r.wantRecoverable(want...) // still in order, although the new mail was uploaded in between
}

// slowDown makes each upload take the given time by the relay's clock, and then calls during.
func (w *mailWorld) slowDown(d time.Duration, during func()) {
	w.setFault(func(out http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodPut {
			w.clock.Advance(d)
			during()
		}
		next.ServeHTTP(out, q)
	})
}

func TestSlowBucketGetsTheOlderMail(t *testing.T) {
	r := newMailRig(t)
	const segments = 8
	var want []string
	for i := range segments {
		want = append(want, fmt.Sprint("older ", i))
		r.sendItem("job", laptop, want[i], segmentBytes)
	}
	r.kill()
	r.open()
	r.checkIn()
	r.review()
	r.slowDown(6*time.Second, func() {})
	for i := range segments + 2 { // the base also has the first new message, and an end
		want = append(want, fmt.Sprint("new ", i))
		r.send(want[segments+i])
		r.clock.Advance(mailMinAge)
		if r.clock.Now().Sub(r.Started) > slowMailLag {
			texts, _ := r.wantNotices("bucket-mail-failing")
			testkit.Contains(t, "the notice", texts, "unfinished")
		} else {
			r.wantNotices()
		}
		r.uploader.runRound(t.Context(), time.Time{}) // the new mail takes all of the round's time
	}
	r.wantRecoverable(want...)
	r.wantNotices()
}

func TestMailBehindASlowUploadIsLagging(t *testing.T) {
	r := newMailRig(t)
	r.send("older")
	r.settle()
	lags := make(chan float64, 2)
	r.slowDown(2*maxLag, func() {
		status, _ := r.describeMail(r.uploader.lastProgress(), reviewResult{})
		lags <- status.Lag
	})
	r.uploader.renew.Store(true)
	r.upload()
	testkit.Equal(t, "the lag during the upload of the base", <-lags, (2*maxLag + mailMinAge).Seconds())
}

func TestRequestForANewGenerationIsNotLost(t *testing.T) {
	r := newMailRig(t)
	r.send("waiting")
	r.settle()
	u := r.uploader
	wantNewGeneration := func(when string, want bool) {
		t.Helper()
		before := u.generation
		r.upload()
		testkit.Equal(t, "a generation begins "+when, u.generation != before, want)
	}

	u.renew.Store(true)
	r.keeper.listing.Lock()
	wantNewGeneration("during a review", false)
	r.keeper.listing.Unlock()
	wantNewGeneration("after the review", true)
	r.settle()

	// A merge ends while the next generation begins, which reads the clock with listing locked.
	u.renew.Store(true)
	r.Now = func() time.Time {
		if r.keeper.listing.TryLock() {
			r.keeper.listing.Unlock()
		} else {
			u.renew.Store(true)
		}
		return r.clock.Now()
	}
	testkit.NoError(t, u.uploadNewMail(t.Context(), mailMinAge))
	r.Now = r.clock.Now
	testkit.Equal(t, "another generation is requested", u.renew.Load(), true)
}

func TestDeliveredMailLeavesTheBucket(t *testing.T) {
	r := newMailRig(t)
	r.send("delivered")
	r.sendItem("job", "desk", "waiting", 0)
	r.settle()
	r.collect()
	r.clock.Advance(offsite.GenerationLife)
	r.settle()
	r.wantRecoverable("waiting")
	testkit.Equal(t, "generations after a day", r.generations(), 1)

	r.clock.Advance(testRetention)
	testkit.Must(r.Relay.SweepConfirmed(t.Context()))
	r.settle()
	testkit.EqualSlices(t, "the segments after the expiry", r.segments(), nil)

	r.send("brief")
	r.settle()
	r.collect()
	r.clock.Advance(minGenerationLife)
	r.settle()
	testkit.EqualSlices(t, "the segments of an empty store", r.segments(), nil)
	r.takeRequests()
	r.clock.Advance(3 * offsite.GenerationLife)
	r.settle()
	testkit.EqualSlices(t, "the requests afterwards", r.takeRequests(), nil)
}

// enrol adds a host that has an account.
func (r *mailRig) enrol(name, account string) {
	r.update(func(tx store.Tx) error {
		return tx.PutEnrolment(store.Enrolment{Key: hostKey(name), Name: name, Account: account, AuthorizedBy: "account", EnrolledAt: r.clock.Now()})
	})
}

func (r *mailRig) purge(account string) {
	testkit.Must(r.Relay.StartPurge(r.t.Context(), account, testAction))
	testkit.Equal(r.t, "the purge has finished", testkit.Must(r.Relay.ContinuePurge(r.t.Context(), account)), true)
}

func TestPurgedMailLeavesTheBucketAtOnce(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		t.Run(fmt.Sprint("versioned ", versioned), func(t *testing.T) {
			r := newMailWorld(t).newMachine()
			if versioned {
				testkit.NoError(t, r.server.S3.EnableVersioning(t.Context(), s3test.Bucket))
			}
			r.start()
			r.enrol("gone", "acme")
			r.sendItem("gone", laptop, "from", 0)
			r.sendItem("job", "gone", "to", 0)
			r.send("other")
			r.settle()
			first := r.segments()[0]
			r.purge("acme")
			r.settle()
			r.wantRecoverable("other")
			testkit.Equal(t, "versions of the first segment", r.countVersions(first), 0)
		})
	}
}

func TestFailedUploadIsANoticeAndLeavesNoGap(t *testing.T) {
	r := newMailRig(t)
	r.send("first")
	r.settle()
	r.refuseMethods(http.MethodPut)
	r.send("second")
	r.settle()
	r.send("third")
	r.clock.Advance(time.Minute)
	r.settle()
	texts, status := r.wantNotices("bucket-mail-failing")
	testkit.Contains(t, "the notice", texts, "AccessDenied")
	testkit.Equal(t, "the lag", status.Lag, (time.Minute + 2*mailEvery + mailMinAge).Seconds())

	r.refuseMethods()
	r.settle()
	r.wantRecoverable("first", "second", "third")
	_, status = r.wantNotices()
	testkit.Equal(t, "the lag afterwards", status.Lag, 0)
}

func TestNothingIsUploadedWhereItCannotBeListed(t *testing.T) {
	r := newMailWorld(t).newMachine()
	r.refuseMethods(http.MethodGet)
	r.start()
	r.send("first")
	r.settle()
	testkit.EqualSlices(t, "segments", r.segments(), nil)
	if _, status := r.wantNotices("bucket-mail-failing"); status.Lag == 0 {
		t.Error("the status shows no lag")
	}
	r.refuseMethods()
	r.wait(time.Minute)
	r.wantNotices()
	r.wantRecoverable("first")
}

func TestUploadsStopIfDeletesAreRefused(t *testing.T) {
	for name, renew := range map[string]func(*mailRig){
		"restarts": (*mailRig).restart,
		"days":     func(r *mailRig) { r.wait(offsite.GenerationLife) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newMailRig(t)
			r.refuseMethods(http.MethodDelete)
			var ids []string
			for i := range 6 {
				ids = append(ids, fmt.Sprint(i))
				r.send(ids[i])
				r.settle()
				renew(r)
			}
			testkit.Equal(t, "generations", r.generations(), maxGenerations)
			texts, _ := r.wantNotices("bucket-mail-failing", "bucket-mail-undeleted")
			testkit.Contains(t, "the notices", texts, "uploads have stopped")
			r.wantRecoverable(ids[:maxGenerations]...)

			r.refuseMethods()
			r.wait(time.Minute)
			r.wantNotices()
			r.wantRecoverable(ids...)
			testkit.Equal(t, "generations afterwards", r.generations(), 1)
		})
	}
}

func TestHalfRemovedGenerationIsNoLoss(t *testing.T) {
	r := newMailRig(t)
	for _, id := range []string{"first", "second"} {
		r.send(id)
		r.settle()
	}
	r.refuse.Store(new(func(q *http.Request) bool {
		return q.Method == http.MethodDelete && strings.Contains(q.URL.Path, "000000003-new")
	}))
	r.server.Delete(r.segments()[0])
	r.restart()
	testkit.Equal(t, "generations", r.generations(), 2)
	r.wantRecoverable("first", "second")
}

func TestSegmentThatTheBucketHasLostIsUploadedAgain(t *testing.T) {
	r := newMailRig(t)
	for _, id := range []string{"first", "second"} {
		r.send(id)
		r.settle()
	}
	r.server.Delete(r.segments()[0])
	_, lost := r.recoverable()
	testkit.Equal(t, "losses", len(lost), 1)
	testkit.ErrorIs(t, "the loss", lost[0], offsite.ErrMailDamaged)
	r.clock.Advance(maxListingLag)
	r.review()
	if _, status := r.wantNotices("bucket-mail-failing"); status.Lag == 0 || !status.Through.IsZero() {
		t.Errorf("got %+v; want a lag, and no time before which all was copied", status)
	}
	r.settle()
	r.wantRecoverable("first", "second")
	r.wantNotices()
}

func TestAppendOnlyBucketIsReadFromItsNewestGeneration(t *testing.T) {
	r := newMailWorld(t).newMachine()
	r.appendOnly = true
	r.start()
	r.send("waiting")
	r.settle()
	for range 5 {
		r.restart()
	}
	testkit.Equal(t, "generations", r.generations(), 6)
	r.wantNotices()
	r.takeRequests()
	r.wantRecoverable("waiting")
	// The generations, the newest and its two segments, and the one that it has just replaced.
	testkit.Equal(t, "the requests of a recovery", len(r.takeRequests()), 5)

	segments := r.segments()
	r.flipBit(segments[len(segments)-2])
	ids, lost := r.recoverable()
	testkit.EqualSlices(t, "the mail of an earlier generation", ids, []string{"waiting"})
	testkit.Equal(t, "losses", len(lost), 1)
}

func TestTurningItOffEmptiesTheBucket(t *testing.T) {
	r := newMailWorld(t).newMachine()
	r.off = true
	r.start()
	r.send("first")
	r.settle()
	testkit.EqualSlices(t, "requests", r.takeRequests(), nil)
	_, status := r.wantNotices()
	testkit.Equal(t, "the status", status, admin.OffsiteMailStatus{})

	r.off = false
	r.restart()
	r.wantRecoverable("first")
	r.off = true
	r.restart()
	testkit.EqualSlices(t, "segments", r.segments(), nil)
}
