package e2e

//test:file bucket

import (
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const largeQueues = "MBX_RELAY_LIMIT_MAX_SENDER_BYTES=50MiB"

// fill queues enough mail for beta that a backup needs a multipart upload.
func (r *bucketRelay) fill() (items int64) {
	for items = 0; items < 64; items++ {
		id, sealed := r.alpha.Envelope(r.beta.Host, "large", strings.Repeat(rand.Text(), 9000))
		item := pushItem{"envelope", id, []pushTarget{{r.beta.Pub().String(), wire.EncodeBase64(sealed)}}}
		if got, err := r.alpha.push(r.url, r.key, item); err != nil || got[0].Status != "accepted" {
			r.t.Fatalf("push: got %+v, %v", got, err)
		}
	}
	return items
}

// stallAt stalls the bucket at the nth request that counts selects. The server applies that
// request, sends half of the response and closes the returned channel. That request and all
// later ones then hang.
func (r *bucketRelay) stallAt(n int64, counts func(*http.Request) bool) <-chan struct{} {
	var seen atomic.Int64
	reached := make(chan struct{})
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		i := int64(0)
		if counts(q) {
			i = seen.Add(1)
		}
		if i < n {
			next.ServeHTTP(w, q)
			return
		}
		if i == n {
			whole := httptest.NewRecorder()
			next.ServeHTTP(whole, q)
			if whole.Body.Len() > 1 {
				for name, values := range whole.Header() {
					w.Header()[name] = values
				}
				w.WriteHeader(whole.Code)
				_, _ = io.CopyN(w, whole.Body, int64(whole.Body.Len()/2))
				_ = http.NewResponseController(w).Flush()
			}
			close(reached)
		}
		_, _ = io.Copy(io.Discard, q.Body)
		<-q.Context().Done()
	})
	return reached
}

// The relay is killed at each request of an upload and of the prune after it.
//
//test:crash
func TestCrashDuringUpload(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	r := newBucketRelay(t, largeQueues, "MBX_BACKUP_KEEP=1")
	r.serveHosts()
	r.fill()
	r.backup()
	leftParts := false
	for n, finished := int64(1), false; !finished; n++ {
		reached := r.stallAt(n, func(q *http.Request) bool { return strings.Contains(q.URL.Path, ".db.age") })
		backup := launch(t, program(t, "relay", "backup", "--store-dir", r.dir))
		select {
		case <-reached:
			r.Kill()
			backup.Wait()
		case <-backup.Done:
			finished = true
			if backup.Err != nil {
				t.Fatalf("request %d: backup: %v\n%s", n, backup.Err, backup.Output)
			}
			r.Stop()
		}
		r.bucket.SetFault(nil)
		leftParts = leftParts || len(r.bucket.Uploads()) > 0
		urls := r.verified()
		if len(urls) == 0 {
			t.Fatalf("request %d: no backup is left", n)
		}
		r.run("verify", urls[0]).want(t, 0, "a good backup")
		r.run("backups", "prune").want(t, 0, "")
		backups := slices.DeleteFunc(r.bucket.Keys(), func(key string) bool { return !strings.Contains(key, ".db.age") })
		if uploads := r.bucket.Uploads(); len(backups) != 2 || len(uploads) > 0 {
			t.Fatalf("request %d: after a prune, got %q and uploads %q; want one backup and its manifest", n, backups, uploads)
		}
		r.serve()
		r.awaitRecord()
	}
	if !leftParts {
		t.Error("no kill interrupted a multipart upload")
	}
}

// The relay is killed at each request of its restore.
//
//test:crash
func TestCrashDuringDownload(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	r := newBucketRelay(t, largeQueues)
	r.serveHosts()
	items := r.fill()
	r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	r.loseVolume()
	for n := int64(1); ; n++ {
		reached := r.stallAt(n, func(*http.Request) bool { return true })
		p := start(t, r.dir, r.env...)
		select {
		case <-reached:
		case <-p.Done:
			t.Fatalf("request %d: the relay ended:\n%s", n, p.Output)
		}
		p.Kill()
		if strings.Contains(p.Output.String(), "store restored") {
			break
		}
		r.wantNoStore()
	}
	r.bucket.SetFault(s3test.Down) // the restore must not be repeated
	r.serve()
	r.wantKeptOut(r.alpha)
	status := r.status()
	if left, _ := filepath.Glob(filepath.Join(r.dir, "*.partial")); status.Totals.Items != items || len(left) > 0 {
		t.Errorf("got %d items and %q; want %d and no temporary files", status.Totals.Items, left, items)
	}
}
