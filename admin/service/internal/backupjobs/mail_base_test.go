package backupjobs

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// unfinishedAfter returns what a recovery from a backup of the given time would report as unfinished.
func (w *mailWorld) unfinishedAfter(takenAt time.Time) error {
	reader := offsite.MailReader{Has: offsite.Segments{}, TakenAt: takenAt, Identities: []age.Identity{w.identity}, Now: w.clock.Now(),
		Add: func([]store.Item) error { return nil }}
	lost, err := reader.Read(w.t.Context(), w.folder())
	testkit.NoError(w.t, append(lost, err)...)
	return reader.Unfinished()
}

// sendBacklog queues mail that needs several segments.
func (r *mailRig) sendBacklog(name string) {
	for i := range 5 {
		r.sendItem("job", laptop, fmt.Sprint(name, i), segmentBytes/2)
	}
}

// refuseUploads makes the bucket refuse the segments whose names contain one of parts.
func (w *mailWorld) refuseUploads(parts ...string) {
	w.refuse.Store(new(func(q *http.Request) (refused bool) {
		for _, part := range parts {
			refused = refused || strings.Contains(q.URL.Path, part)
		}
		return refused && q.Method == http.MethodPut
	}))
}

// restartAndStall restarts the relay, whose new generation gets no further than its first segment.
func (r *mailRig) restartAndStall() {
	r.refuseUploads("/000000002-")
	r.off = false
	r.restart()
}

func TestRecoveryReportsAnUnfinishedCopy(t *testing.T) {
	for _, c := range []struct {
		name       string
		after      func(*mailRig) // a complete copy of a backlog
		unfinished bool
	}{
		{"complete", func(*mailRig) {}, false},
		{"routine replacement", func(r *mailRig) {
			r.refuseUploads("/000000002-")
			r.uploader.renew.Store(true)
			r.settle()
		}, false},
		{"restart", (*mailRig).restartAndStall, false},
		{"two restarts", func(r *mailRig) {
			r.restartAndStall()
			r.restartAndStall()
		}, false},
		{"restart with a receipt that was not due", func(r *mailRig) {
			r.queue(store.KindReceipt, laptop, "job", "receipt", 0)
			r.restartAndStall()
		}, false},
		{"restart after an outage", func(r *mailRig) {
			r.refuseMethods(http.MethodPut)
			r.send("during the outage")
			r.settle()
			r.restartAndStall()
		}, true},
		{"copy turned off, with the older one left in the bucket", func(r *mailRig) {
			r.refuseMethods(http.MethodDelete)
			r.off = true
			r.kill()
			r.open()
			r.send("while it was off")
			r.restartAndStall()
		}, true},
		{"copy turned off, with the older one removed", func(r *mailRig) {
			r.off = true
			r.restart()
			r.restartAndStall()
		}, true},
		{"leftovers of an unfinished copy that was replaced", func(r *mailRig) {
			r.send("not uploaded")
			r.restartAndStall()
			r.refuseMethods(http.MethodDelete)
			r.restart()
			testkit.Equal(r.t, "generations", r.generations(), 3)
		}, false},
		{"uncovered mail has expired", func(r *mailRig) {
			r.send("not uploaded")
			r.restartAndStall()
			r.clock.Advance(testRetention)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newMailRig(t)
			takenAt := r.clock.Now()
			r.clock.Advance(time.Minute)
			r.sendBacklog("backlog ")
			r.settle()
			c.after(r)
			if err := r.unfinishedAfter(takenAt); (err != nil) != c.unfinished {
				t.Errorf("got %v; want unfinished %v", err, c.unfinished)
			}
			testkit.NoError(t, r.unfinishedAfter(r.clock.Now())) // that backup has all the mail
		})
	}
}

func TestDrillReportsAnUnfinishedCopy(t *testing.T) {
	r := newMailRig(t)
	var b offsite.Backup
	b.Receipt.At = r.clock.Now()
	r.clock.Advance(time.Minute)
	r.sendBacklog("backlog ")
	want := fmt.Sprintf("a recovery would be degraded: the bucket's copy of the waiting mail is unfinished, "+
		"so messages that the relay accepted between %s and %s may be missing", wire.FormatTime(b.Receipt.At), wire.FormatTime(r.clock.Now()))
	r.restartAndStall()

	got := drill.Receipt{Passed: true, Source: drill.FromOffsite, TakenAt: b.Receipt.At}
	testkit.NoError(t, r.drillMail(t.Context(), &got, b, drill.Options{Identities: r.Identities, Now: r.clock.Now}))
	testkit.Contains(t, "the drill", got.Checks[0].Text, want)
}
