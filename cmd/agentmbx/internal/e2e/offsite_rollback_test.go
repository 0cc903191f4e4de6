package e2e

//test:file bucket

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// snapshot copies the stopped relay's store, and returns a function that puts the copy back.
func (r *bucketRelay) snapshot() (rollBack func()) {
	db := filepath.Join(r.dir, "relay.db")
	data := readFile(r.t, db)
	return func() { writeFile(r.t, db, data) }
}

func (r *bucketRelay) wantPullStatus(c *bareHost, want int) {
	r.t.Helper()
	if _, code, err := c.pull(r.url, 0, ""); code != want {
		r.t.Errorf("%s pulls: got %d, %v; want %d", c.Name, code, err, want)
	}
}

// pushItems sends items from alpha and returns their sequence numbers in beta's queue.
func (r *bucketRelay) pushItems(items ...pushItem) (seqs []string) {
	r.t.Helper()
	if _, err := r.alpha.push(r.url, r.key, items...); err != nil {
		r.t.Fatal(err)
	}
	page, _, err := r.beta.pull(r.url, 0, "")
	if err != nil {
		r.t.Fatal(err)
	}
	for _, it := range page.Items {
		seqs = append(seqs, fmt.Sprint(it.Seq))
	}
	return seqs
}

// A volume snapshot that is restored outside agentmbx gets the later decisions from the bucket
// before it serves, without the age identity and without rotate-epoch.
func TestRolledBackStoreIsMerged(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	seqs := r.pushItems(r.alpha.item(r.beta), r.alpha.item(r.beta), r.alpha.item(r.beta), r.alpha.item(r.beta))
	epoch := r.epoch
	r.Stop()
	rollBack := r.snapshot()
	r.serve()
	for _, seq := range seqs[:3] {
		r.change("items", "hold", "beta", seq)
	}
	r.change("quarantine", "discard", "beta", seqs[0])
	r.change("quarantine", "release", "beta", seqs[1])
	r.revoke("alpha")
	r.Stop()

	rollBack()
	r.serve("MBX_BACKUP_AGE_IDENTITY=", "MBX_RELAY_RESTORE_IF_EMPTY=false")
	r.wantPullStatus(r.alpha, http.StatusUnauthorized)
	r.wantKeptOut(r.alpha)
	wantPull(t, r.beta, r.process, 2)
	if r.epoch == epoch {
		t.Error("the epoch was kept, so senders would not push lost mail again")
	}
	r.run("log", "--op", "merge").want(t, 0, "gone back in time")
	r.awaitHealthy()
}

// Senders push unconfirmed mail again after a restore, which must not undo a hold.
func TestLostVolumeKeepsHoldsOfMailPushedAgain(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	held, other := r.alpha.item(r.beta), r.alpha.item(r.beta)
	r.change("items", "hold", "beta", r.pushItems(held, other)[0])
	r.awaitRecord()
	r.loseVolume()
	r.serve()
	if got := r.pushItems(held, other); len(got) != 1 {
		t.Errorf("got %d items; want only the one that was not held", len(got))
	}
	r.run("admin", "quarantine").want(t, 0, "held before the store")
}

// A recovery keeps every hold, so it must name the mail that the operator may have to release again.
func TestLostVolumeNamesTheMailThatIsHeldAgain(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	seqs := r.pushItems(r.alpha.item(r.beta), r.alpha.item(r.beta), r.alpha.item(r.beta), r.alpha.item(r.beta), r.alpha.item(r.beta))
	for _, seq := range seqs[:4] {
		r.change("items", "hold", "beta", seq)
	}
	r.backup()
	r.change("quarantine", "release", "beta", seqs[0], "beta", seqs[1])
	r.change("quarantine", "discard", "beta", seqs[2])
	r.awaitRecord()
	r.loseVolume()
	r.serve()
	for _, want := range []string{"4 items are held again", "quarantine release TARGET SEQ", `held: 2 for \"beta\" (reason `, ", since released), 1 for", ", since discarded)"} {
		r.run("log", "--op", "restore", "--json").want(t, 0, want)
	}
	r.awaitHealthy()
}

func TestLostVolumeDoesNotSuggestReleasingAThiefsMail(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.pushItems(r.alpha.item(r.beta))
	r.backup()
	r.change("hosts", "revoke", "alpha", "--stolen")
	r.awaitRecord()
	r.loseVolume()
	r.serve()
	r.run("admin", "quarantine").want(t, 0, "held before the store")
	if got := r.run("log", "--op", "restore", "--json"); strings.Contains(got.out, "quarantine release") {
		t.Errorf("the recovery suggests a release:\n%s", got.out)
	}
}

// Without its bucket, a relay serves only a store that shows no sign of having gone back in time.
func TestSuspectStoreWaitsForItsBucket(t *testing.T) {
	r := newBucketRelay(t, "MBX_RELAY_RESTORE_IF_EMPTY=false")
	r.serveHosts()
	r.awaitRecord()
	r.Stop()
	rollBack := r.snapshot()
	r.revoke("alpha")

	r.bucket.SetFault(reject)
	r.serve()
	r.wantPullStatus(r.beta, http.StatusOK)
	r.Stop()

	rollBack()
	r.run("rotate-epoch").want(t, 0, "")
	for range 2 { // a restart does not end the wait
		r.serve()
		r.wantPullStatus(r.alpha, http.StatusServiceUnavailable)
		r.awaitProblem("hosts are refused until the bucket's revocations are merged")
		r.Stop()
	}
	r.loseVolume()
	r.serve()
	if status, err := r.alpha.tryEnrol(r.url, nil); err != nil || status.enrol != http.StatusServiceUnavailable {
		t.Errorf("enrolment in an empty store: got %+v, %v; want 503", status, err)
	}
	r.bucket.SetFault(nil)
	testkit.WaitUntil(t, "hosts are served", func() bool { return r.beta.enrolAt(r.url) == nil })
	r.wantKeptOut(r.alpha)
}

func TestStartingEmptyKeepsTheAuthority(t *testing.T) {
	r := newBucketRelay(t, "MBX_RELAY_RESTORE_IF_EMPTY=false")
	r.serve("MBX_RELAY_AUTHORITY=approval")
	r.awaitRecord()
	r.loseVolume()
	r.serve("MBX_RELAY_INIT=true")
	r.wantKeptOut(r.alpha)
}

func TestStopDuringPruningIsNoProblem(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.awaitRecord()
	var uploaded atomic.Bool
	pruning := r.stallAt(1, func(q *http.Request) bool {
		if q.Method == http.MethodPut && strings.HasSuffix(q.URL.Path, ".age.json") {
			uploaded.Store(true)
		}
		return uploaded.Load() && q.Method == http.MethodPut && strings.Contains(q.URL.Path, "/writer-")
	})
	cmd := program(t, "relay", "backup")
	cmd.Env = append(cmd.Env, r.env...)
	backup := launch(t, cmd)
	<-pruning
	r.Stop()
	backup.Wait() // it may lose its connection
	r.bucket.SetFault(nil)
	r.serve()
	r.awaitHealthy()
}

// The backup that follows a restore is repeated at once if a restart interrupts it.
func TestStopDuringUploadIsNoProblem(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.loseVolume()
	uploading := r.stallAt(1, func(q *http.Request) bool { return q.Method == http.MethodPut && strings.HasSuffix(q.URL.Path, ".age") })
	r.serve()
	<-uploading
	r.Stop()
	r.bucket.SetFault(nil)
	r.serve()
	r.awaitHealthy()
}
