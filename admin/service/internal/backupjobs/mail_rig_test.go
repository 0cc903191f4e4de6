package backupjobs

import (
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	testRetention = 14 * 24 * time.Hour
	laptop        = "laptop" // the usual target
)

var testAction = relay.Action{Actor: "ann", Reason: "a test"}

// mailWorld is a bucket and a clock, shared by the stores that have one relay key.
type mailWorld struct {
	t        *testing.T
	server   *s3test.Server
	clock    *testkit.Clock
	key      wire.PrivateKey
	identity *age.X25519Identity

	appendOnly bool
	readOnly   bool
	refuse     atomic.Pointer[func(*http.Request) bool] // selects requests for mail
	fault      atomic.Pointer[s3test.Fault]             // applies to all other requests
	mu         sync.Mutex
	requests   []string // the methods of the requests for mail
}

func newMailWorld(t *testing.T) *mailWorld {
	t.Parallel()
	w := &mailWorld{t: t, server: s3test.Start(t), clock: testkit.NewClock(time.Now()),
		key: testkit.Must(wire.GenerateKey()), identity: testkit.AgeIdentity()}
	w.server.SetFault(func(out http.ResponseWriter, q *http.Request, next http.Handler) {
		if strings.Contains(q.URL.String(), "-mail") {
			w.mu.Lock()
			w.requests = append(w.requests, q.Method)
			w.mu.Unlock()
			if refuse := w.refuse.Load(); refuse != nil && (*refuse)(q) {
				s3test.Fail(out, http.StatusForbidden, "AccessDenied")
				return
			}
		}
		if fault := w.fault.Load(); fault != nil {
			(*fault)(out, q, next)
			return
		}
		next.ServeHTTP(out, q)
	})
	return w
}

// refuseMethods makes the bucket refuse these requests for mail, and no others.
func (w *mailWorld) refuseMethods(methods ...string) {
	w.refuse.Store(new(func(q *http.Request) bool { return slices.Contains(methods, q.Method) }))
}

func (w *mailWorld) setFault(f s3test.Fault) { w.fault.Store(&f) }

// takeRequests returns the requests for mail since its last call.
func (w *mailWorld) takeRequests() (methods []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	methods, w.requests = w.requests, nil
	return methods
}

func (w *mailWorld) folder() *offsite.Folder {
	config := offsite.Config{Endpoint: w.server.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey, AppendOnly: w.appendOnly, ReadOnly: w.readOnly}
	return offsite.NewClient(config).Folder(offsite.Location{Bucket: s3test.Bucket, Key: "relay"}, w.key.Public())
}

// segments returns the keys of the segments in the bucket, in order.
func (w *mailWorld) segments() []string {
	return slices.DeleteFunc(w.server.Keys(), func(key string) bool { return !strings.Contains(key, "-mail/") })
}

func (w *mailWorld) generations() int {
	folders := map[string]bool{}
	for _, key := range w.segments() {
		folders[filepath.Dir(key)] = true
	}
	return len(folders)
}

// recoverable returns the IDs of the mail that a recovery without a backup would read, and what it would lose.
func (w *mailWorld) recoverable() (ids []string, lost []error) {
	reader := offsite.MailReader{Has: offsite.Segments{}, Identities: []age.Identity{w.identity}, Now: w.clock.Now(), Add: func(items []store.Item) error {
		for _, it := range items {
			if !slices.Contains(ids, it.ID) {
				ids = append(ids, it.ID)
			}
		}
		return nil
	}}
	lost, err := reader.Read(w.t.Context(), w.folder())
	testkit.NoError(w.t, err)
	if gap := reader.Gap(); gap != nil {
		lost = append(lost, gap)
	}
	return ids, lost
}

func (w *mailWorld) wantRecoverable(want ...string) {
	w.t.Helper()
	got, lost := w.recoverable()
	testkit.NoError(w.t, lost...)
	testkit.EqualSlices(w.t, "the mail in the bucket", got, want)
}

// mailRig is a relay whose mailUploader and mailKeeper take only the steps that a test asks for.
type mailRig struct {
	*mailWorld
	*bucket
	dir     string
	store   *sqlite.Store
	manager *Manager
	full    atomic.Bool // its disk has no space for a merge

	noIdentity, off bool // for the next start
}

// newMailRig returns a relay that has started on a new store.
func newMailRig(t *testing.T) *mailRig {
	r := newMailWorld(t).newMachine()
	r.start()
	return r
}

func (w *mailWorld) newMachine() *mailRig { return &mailRig{mailWorld: w, dir: w.t.TempDir()} }

// exportingStore is the part of a relay's store that the program adds.
type exportingStore struct {
	*sqlite.Store
	full *atomic.Bool
}

func (s exportingStore) Size(ctx context.Context) (store.Size, error) {
	size, err := s.Store.Size(ctx)
	size.Low = s.full.Load()
	return size, err
}

// start opens the store, syncs the record, and lets the waiting mail settle.
func (r *mailRig) start() {
	r.t.Helper()
	r.open()
	r.checkIn()
	r.settle()
}

// open is the part of start that makes no request.
func (r *mailRig) open() {
	r.t.Helper()
	ctx, pub := r.t.Context(), r.key.Public()
	free := func(string) (int64, int64, error) { return 60 << 20, 60 << 20, nil } // for a small reserve
	st, err := sqlite.Open(ctx, sqlite.Options{Dir: r.dir, Key: pub, Now: r.clock.Now, Free: free})
	testkit.NoError(r.t, err)
	r.store = st
	r.t.Cleanup(func() { r.closeStore(st) })
	served, err := relay.New(ctx, relay.Options{Store: st, Key: r.key, Limits: relay.DefaultLimits(), Authority: authority.HostKey{}, Now: r.clock.Now})
	testkit.NoError(r.t, err)
	o := Options{Relay: served, Key: r.key, Store: st, Source: exportingStore{st, &r.full}, Bucket: r.folder(), CopyMail: !r.off,
		Folder: &backup.Folder{StoreDir: r.dir, Key: pub, Recipients: []age.Recipient{r.identity.Recipient()}}, Log: slog.New(slog.DiscardHandler),
		Now: r.clock.Now, Started: r.clock.Now(), Serving: new(atomic.Bool), Changed: func() {}, RecoveryDegraded: func(store.Reader) (bool, error) { return false, nil }}
	if !r.noIdentity {
		o.Identities = []age.Identity{r.identity}
	}
	o.Serving.Store(true)
	r.manager = New(o)
	r.bucket = r.manager.bucketWorker
	r.keeper.merger.bucket = r.bucket
}

func (r *mailRig) checkIn() {
	r.t.Helper()
	err := r.syncRecord(r.t.Context(), true)
	testkit.NoError(r.t, err)
	r.noteSync(r.t.Context(), err)
}

func (r *mailRig) closeStore(st *sqlite.Store) {
	for _, err := range []error{st.Check(context.Background()), st.Close()} {
		if !errors.Is(err, store.ErrClosed) {
			testkit.NoError(r.t, err)
		}
	}
}

// kill ends the relay without a last upload.
func (r *mailRig) kill() { r.closeStore(r.store) }

func (r *mailRig) restart() {
	r.kill()
	r.start()
}

// snapshot copies the store, and returns a function that puts the copy into a stopped machine's folder.
func (r *mailRig) snapshot() (putBack func(to *mailRig)) {
	path := filepath.Join(r.t.TempDir(), "snapshot.db")
	testkit.NoError(r.t, r.store.Copy(r.t.Context(), path, sqlite.CopyOptions{}))
	return func(to *mailRig) {
		testkit.NoError(r.t, os.WriteFile(filepath.Join(to.dir, sqlite.FileName), testkit.Must(os.ReadFile(path)), 0o600))
	}
}

// upload is one round of the mailUploader, after its pause.
func (r *mailRig) upload() {
	r.clock.Advance(mailEvery)
	r.uploader.runRound(r.t.Context(), time.Now().Add(time.Hour))
}

// review is one review of the mailKeeper, whose result has any error.
func (r *mailRig) review() {
	_, _ = r.keeper.review(r.t.Context())
	r.keeper.result.settled = true
	r.keeper.publish()
}

// settle uploads, and does the reviews that were requested, until nothing more happens.
func (r *mailRig) settle() {
	r.t.Helper()
	for range 10 {
		r.upload()
		if len(r.keeper.wake) == 0 {
			return
		}
		<-r.keeper.wake
		r.review()
	}
	r.t.Fatal("the waiting mail does not settle")
}

// wait lets time pass, and does the review that would be due.
func (r *mailRig) wait(d time.Duration) {
	r.t.Helper()
	r.clock.Advance(d)
	r.keeper.requestReview()
	r.settle()
}

func hostKey(name string) wire.PublicKey { return sha256.Sum256([]byte(name)) }

func (r *mailRig) update(fn func(store.Tx) error) {
	r.t.Helper()
	testkit.NoError(r.t, r.store.Update(r.t.Context(), fn))
}

// send queues an item from the host "job" for each ID.
func (r *mailRig) send(ids ...string) {
	for _, id := range ids {
		r.sendItem("job", laptop, id, 0)
	}
}

func (r *mailRig) sendItem(from, to, id string, padding int) relay.ItemRef {
	r.t.Helper()
	return r.queue(store.KindEnvelope, from, to, id, padding)
}

func (r *mailRig) queue(kind, from, to, id string, padding int) (ref relay.ItemRef) {
	r.t.Helper()
	now, body := r.clock.Now(), append([]byte("the body of "+id), make([]byte, padding)...)
	r.update(func(tx store.Tx) (err error) {
		ref = relay.ItemRef{Target: hostKey(to), ID: id}
		ref.Seq, err = tx.Insert(store.Item{Target: ref.Target, Sender: hostKey(from), SenderHost: from, Kind: kind, ID: id,
			Hash: wire.Hash(body), AcceptedAt: now, ExpiresAt: now.Add(testRetention), Wire: body})
		return err
	})
	return ref
}

// collect acks all the laptop's queued mail.
func (r *mailRig) collect() {
	r.update(func(tx store.Tx) error {
		head, err := tx.Head(hostKey(laptop))
		if err == nil {
			_, err = tx.AckThrough(hostKey(laptop), head)
		}
		return err
	})
}

// wantWaiting checks the IDs of the laptop's mail. That of a held item ends in " held".
func (r *mailRig) wantWaiting(want ...string) {
	r.t.Helper()
	var got []string
	testkit.NoError(r.t, r.store.View(r.t.Context(), func(v store.Reader) error {
		return sqlite.WaitingMail(v, hostKey(laptop), 0, func(it store.Item) bool {
			if it.Held {
				it.ID += " held"
			}
			got = append(got, it.ID)
			return true
		})
	}))
	testkit.EqualSlices(r.t, "the mail in the store", got, want)
}

func (r *mailRig) epoch() string {
	return testkit.Must(store.View(r.t.Context(), r.store, store.Reader.Info)).Epoch
}

// wantNotices checks the IDs of the conditions about waiting mail, and returns their texts and the status.
func (r *mailRig) wantNotices(want ...string) (texts string, status admin.OffsiteMailStatus) {
	r.t.Helper()
	c := BucketCheck{Status: new(admin.OffsiteStatus)}
	testkit.NoError(r.t, r.checkMail(r.t.Context(), &c))
	var got []string
	for _, found := range c.Found {
		got, texts = append(got, found.ID), texts+found.Text()+"\n"
	}
	testkit.EqualSlices(r.t, "the notices in "+texts, got, want)
	return texts, *c.Status.Mail
}

func (w *mailWorld) flipBit(key string) {
	data := w.server.Get(key)
	data[len(data)-1] ^= 1
	w.server.Put(key, data)
}
