package e2e

//test:file bucket

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mailSegments returns the keys of the waiting mail in the bucket.
func (r *bucketRelay) mailSegments() []string {
	return slices.DeleteFunc(r.bucket.Keys(), func(key string) bool { return !strings.Contains(key, "-mail/") })
}

// awaitMailCopy waits until a relay that has just started copies its waiting mail.
func (r *bucketRelay) awaitMailCopy() {
	r.t.Helper()
	testkit.WaitUntil(r.t, "the waiting mail is being copied", func() bool { return !r.status().Offsite.Mail.Through.IsZero() })
}

// leaveMailInBucket takes a backup, and stops the relay after beta was sent one more item.
func (r *bucketRelay) leaveMailInBucket(env ...string) {
	r.t.Helper()
	r.serveHosts(env...)
	r.backup()
	r.awaitMailCopy()
	r.push()
	r.Stop()
}

func (r *bucketRelay) removeVolume() { testkit.NoError(r.t, os.RemoveAll(r.dir)) }

// wantRecovery checks the items of a recovered relay, and that it is degraded only if loss is not "".
func (r *bucketRelay) wantRecovery(items int64, loss string) {
	r.t.Helper()
	r.awaitBackup()
	s := r.status()
	testkit.Equal(r.t, "items", s.Totals.Items, items)
	problems := strings.Join(s.Problems, "\n")
	if degraded := strings.Contains(problems, "waiting mail"); degraded != (loss != "") || !strings.Contains(problems, loss) {
		r.t.Errorf("got the problems %q; want the loss %q", problems, loss)
	}
}

func (r *bucketRelay) awaitNotice(id string) {
	r.t.Helper()
	testkit.WaitUntil(r.t, "the notice "+id, func() bool { return strings.Contains(r.run("admin", "conditions").out, id) })
}

//test:gate
func TestWaitingMailSurvivesTwoLostVolumes(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.push()
	testkit.WaitUntil(t, "the mail is in the bucket", func() bool { return len(r.mailSegments()) > 0 })
	r.loseVolume()
	r.serve()
	r.wantRecovery(1, "")
	r.awaitMailCopy()
	r.push()
	r.Stop()
	r.removeVolume()
	r.serve()
	r.wantRecovery(2, "")
}

func TestWaitingMailSurvivesWithoutABackup(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.awaitMailCopy()
	r.push()
	r.Stop()
	r.removeVolume()
	r.serve()
	r.wantRecovery(1, "")
}

// The volume is lost after rekeys, before the relay has uploaded a backup or mail under its current key.
func TestWaitingMailOfFormerKeysIsRecovered(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"bucket", "file", "no backup"} {
		t.Run(source, func(t *testing.T) {
			r := newBucketRelay(t)
			r.serveHosts()
			m, _ := r.backup()
			saved := filepath.Join(copyFolder(t, filepath.Dir(m.File)), filepath.Base(m.File))
			if source == "no backup" {
				r.deleteObjects(r.key.Fingerprint() + "/relay-")
			}
			var sent []string
			for range 2 { // each former key has an item that the backup lacks
				r.awaitMailCopy()
				item := r.alpha.item(r.beta)
				testkit.Must(r.alpha.push(r.url, r.key, item))
				r.Stop()
				sent = append(sent, item.ID)
				r.serve(r.setNewKey())
				r.awaitBackup()
				r.awaitRecord()
				r.deleteObjects(r.key.Fingerprint() + "/relay-")
			}
			r.loseVolume()
			r.deleteObjects(r.key.Fingerprint() + "-mail/")
			if source == "file" {
				r.run("restore", saved, "--yes").want(t, 0, "")
			}
			r.serve()
			r.wantRecovery(2, "")
			r.beta.enrol(t, r.url)
			page, _, err := r.beta.pull(r.url, 0, "")
			testkit.NoError(t, err)
			var pulled []string
			for _, it := range page.Items {
				pulled = append(pulled, it.ID)
			}
			testkit.EqualSlices(t, "the mail, in order", pulled, sent)
		})
	}
}

// The store loses its holds after a rekey, and the bucket has no record under the new key.
func TestMailOfAFormerKeyIsNotMergedWithoutARecord(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	m, _ := r.backup()
	r.awaitMailCopy()
	r.push()
	testkit.WaitUntil(t, "the mail is in the bucket", func() bool { return len(r.mailSegments()) > 0 })
	r.run("admin", "hosts", "revoke", "alpha", "--stolen", "--reason", "lost", "--yes").want(t, 0, "")
	r.Stop()
	copied, oldKey := r.mailSegments(), r.key.Fingerprint()
	r.setNewKey()
	r.run("rekey", "--confirm", oldKey).want(t, 0, "")
	r.deleteObjects(r.key.Fingerprint() + "/")
	r.zeroTable("quarantine")
	r.zeroTable("policies")
	r.run("restore", m.File, "--force", "--yes").want(t, 0, "")
	r.serve()
	losses := strings.Join(restoresOf(t, r.dir)[0].Degraded, "\n")
	if want := "waiting mail in the bucket was not merged: it is under the former key " + oldKey; !strings.Contains(losses, want) {
		t.Errorf("got the losses %q; want %q", losses, want)
	}
	r.beta.enrol(t, r.url)
	wantPull(t, r.beta, r.process, 0)
	if kept := r.mailSegments(); !slices.Contains(kept, copied[0]) {
		t.Errorf("got the segments %q; want %s among them", kept, copied[0])
	}
}

func TestFormerKeyWithoutMailIsNoLoss(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.awaitMailCopy()
	m, _ := r.backup()
	r.Stop()
	oldKey := r.key.Fingerprint()
	r.setNewKey()
	r.run("rekey", "--confirm", oldKey).want(t, 0, "")
	r.deleteObjects(r.key.Fingerprint() + "/")
	r.zeroTable("quarantine")
	r.run("restore", m.File, "--force", "--yes").want(t, 0, "")
	r.serve()
	if losses := strings.Join(restoresOf(t, r.dir)[0].Degraded, "\n"); strings.Contains(losses, "waiting mail") {
		t.Errorf("got the losses %q; want none of waiting mail", losses)
	}
}

func TestDamagedWaitingMailDegradesTheRecovery(t *testing.T) {
	r := newBucketRelay(t)
	r.leaveMailInBucket()
	segment := r.mailSegments()[0]
	r.flipBit(segment)
	r.removeVolume()
	r.serve()
	r.wantRecovery(0, "damaged or missing")
	r.awaitNotice("bucket-mail-kept")
	r.run("admin", "conditions", "acknowledge", "bucket-mail-kept", "--yes").want(t, 0, "")
	if got := r.run("admin", "conditions").out; strings.Contains(got, "bucket-mail-kept") {
		t.Errorf("the notice remains:\n%s", got)
	}
	testkit.Equal(t, "the segment is kept", slices.Contains(r.mailSegments(), segment), true)
}

func TestUnreadableWaitingMailIsMergedLater(t *testing.T) {
	r := newBucketRelay(t)
	r.leaveMailInBucket()
	r.removeVolume()
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodGet && strings.Contains(q.URL.Path, "-mail/") {
			reject(w, q, next)
		} else {
			next.ServeHTTP(w, q)
		}
	})
	r.serve()
	r.wantRecovery(0, "AccessDenied")
	r.Stop()
	r.bucket.SetFault(nil)
	r.serve()
	testkit.WaitUntil(t, "the mail is merged", func() bool { return r.status().Totals.Items == 1 })
}

// Credentials that cover only the relay's own folder worked before there was waiting mail.
func TestRefusedMailFolderIsOnlyANotice(t *testing.T) {
	r := newBucketRelay(t)
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if strings.Contains(q.URL.String(), "-mail") {
			reject(w, q, next)
		} else {
			next.ServeHTTP(w, q)
		}
	})
	r.serveHosts()
	r.push()
	r.backup()
	r.awaitNotice("bucket-mail-failing")
	r.run("drill").want(t, 0, "")
	r.run("status").want(t, 0, "")
	r.loseVolume()
	r.serve()
	r.wantRecovery(1, "")
}

func TestWaitingMailThatDoesNotFitStopsNoRecovery(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.awaitMailCopy()
	r.Stop()
	const items = 60
	queueLargeItems(t, r, items, 512<<10)
	r.serve()
	r.awaitMailCopy()
	r.loseVolume()

	small := "MBX_RELAY_DIR=" + filepath.Join(testkit.SmallVolume(t, 24), "store")
	r.env = append(r.env, small)
	r.serve()
	s := r.status()
	testkit.Contains(t, "the problems", strings.Join(s.Problems, "\n"), "too little disk space")
	if s.Totals.Items == 0 || s.Totals.Items == items {
		t.Errorf("got %d of %d items; want those that fit", s.Totals.Items, items)
	}
	r.push() // new mail still fits
	r.awaitNotice("bucket-mail-kept")
	r.Stop()

	larger := filepath.Join(t.TempDir(), "store")
	testkit.NoError(t, os.CopyFS(larger, os.DirFS(strings.TrimPrefix(small, "MBX_RELAY_DIR="))))
	r.env = append(r.env, "MBX_RELAY_DIR="+larger)
	r.serve()
	testkit.WaitUntil(t, "the rest is merged", func() bool { return r.status().Totals.Items == items+1 })
}

func TestRehearsalRecoversWaitingMailAndChangesNothing(t *testing.T) {
	r := newBucketRelay(t)
	r.leaveMailInBucket()
	before := r.bucket.Keys()
	r.removeVolume()
	r.serve("MBX_BACKUP_READ_ONLY=true")
	testkit.Equal(t, "items", r.status().Totals.Items, 1)
	r.push()
	r.Stop()
	testkit.EqualSlices(t, "the bucket", r.bucket.Keys(), before)
}

func TestRestoreOverAnEmptyStartMergesTheKeptMail(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	taken, _ := r.backup()
	r.awaitMailCopy()
	r.push()
	r.Stop()
	r.removeVolume()
	r.serve("MBX_RELAY_RESTORE_IF_EMPTY=false", "MBX_RELAY_INIT=true")
	r.awaitNotice("bucket-mail-kept")
	testkit.Equal(t, "items after the empty start", r.status().Totals.Items, 0)
	r.Stop()
	r.run("restore", taken.Offsite, "--yes").want(t, 0, "")
	r.serve()
	testkit.WaitUntil(t, "the mail is merged", func() bool { return r.status().Totals.Items == 1 })
}

func TestRestoreWithAnIdentityMergesTheKeptMail(t *testing.T) {
	r := newBucketRelay(t, "MBX_BACKUP_AGE_IDENTITY=")
	r.serveHosts()
	r.backup()
	r.Stop()
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	testkit.NoError(t, os.CopyFS(snapshot, os.DirFS(r.dir)))
	r.serve()
	r.push()
	r.Stop()
	r.removeVolume()
	testkit.NoError(t, os.Rename(snapshot, r.dir))
	r.serve()
	r.awaitNotice("bucket-mail-kept")
	r.Stop()

	identity := filepath.Join(t.TempDir(), "identity")
	testkit.NoError(t, os.WriteFile(identity, []byte(r.identity.String()), 0o600))
	r.run("restore", "latest", "--identity", identity, "--yes").want(t, 0, "")
	r.serve()
	r.awaitMailCopy()
	r.wantRecovery(1, "")
	if got := r.run("admin", "conditions").out; strings.Contains(got, "bucket-mail-kept") {
		t.Errorf("the notice remains:\n%s", got)
	}
}

func TestWaitingMailSetting(t *testing.T) {
	for env, want := range map[string]bool{
		"MBX_BACKUP_WAITING_MAIL=false":                            false,
		"MBX_BACKUP_APPEND_ONLY=true":                              false,
		"MBX_BACKUP_APPEND_ONLY=true MBX_BACKUP_WAITING_MAIL=true": true,
	} {
		t.Run(env, func(t *testing.T) {
			r := newBucketRelay(t, strings.Fields(env)...)
			r.serveHosts()
			testkit.Equal(t, "on", r.status().Offsite.Mail.On, want)
			if want {
				r.awaitMailCopy()
			}
			r.push()
			r.Stop()
			testkit.Equal(t, "uploaded", len(r.mailSegments()) > 0, want)
		})
	}
}

func TestDrillReadsWaitingMailBack(t *testing.T) {
	r := newBucketRelay(t)
	r.leaveMailInBucket()
	got := decode[drill.Receipt](t, r.run("drill", "--json"))
	check := got.Checks[len(got.Checks)-1]
	if !got.Passed || !got.MailCovered || got.RPO > 10 || !strings.HasPrefix(check.Text, "1 item read back") {
		t.Errorf("got %+v; want it to cover the waiting mail", got)
	}

	r.flipBit(r.mailSegments()[0])
	withoutStore := r.runWith([]string{"MBX_RELAY_DIR=" + t.TempDir()}, "drill")
	withoutStore.want(t, 5, "damaged or missing")
}

// queueLargeItems adds mail for beta to the store of a stopped relay.
func queueLargeItems(t *testing.T, r *bucketRelay, count, size int) {
	st := testkit.Must(sqlite.Open(t.Context(), sqlite.Options{Dir: r.dir, Key: r.key}))
	for i := range count {
		body, now := bytes.Repeat([]byte{byte(i)}, size), time.Now()
		testkit.NoError(t, st.Update(t.Context(), func(tx store.Tx) error {
			_, err := tx.Insert(store.Item{Target: r.beta.Pub(), Sender: wire.PublicKey{1}, SenderHost: "gone", Kind: store.KindEnvelope, ID: fmt.Sprint("large-", i),
				Hash: wire.Hash(body), AcceptedAt: now, ExpiresAt: now.Add(14 * 24 * time.Hour), Wire: body})
			return err
		}))
	}
	testkit.NoError(t, st.Close())
}
