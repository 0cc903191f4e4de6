package drill

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

var t0 = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

// site is a relay's store with mail, a backup folder and a fake clock.
type site struct {
	t     testing.TB
	clock *testkit.Clock
	key   wire.PrivateKey
	dir   string // the store's folder
	store *sqlite.Store
	hosts []*wiretest.Host
}

func newEmptySite(t testing.TB) *site {
	t.Helper()
	s := &site{t: t, clock: testkit.NewClock(t0), key: testkit.Must(wire.GenerateKey()), dir: filepath.Join(t.TempDir(), "store")}
	s.open()
	return s
}

// newSite creates a store that resembles one after months of use. It has partly
// acknowledged queues, held items, rotated and revoked hosts, sender lists, keys and
// denials.
func newSite(t testing.TB) *site {
	t.Helper()
	s := newEmptySite(t)
	for i := range 12 {
		s.hosts = append(s.hosts, wiretest.NewHost(fmt.Sprintf("host-%02d", i)))
	}
	backuptest.Update(s.t, s.store, func(tx store.Tx) error {
		for _, h := range s.hosts {
			if err := s.enrol(tx, h); err != nil {
				return err
			}
		}
		for i := range 240 {
			from, to := s.hosts[i%len(s.hosts)], s.hosts[(i*7+1)%len(s.hosts)]
			if err := s.mail(tx, from, to, strings.Repeat("the build is green ", 240/(1+i))); err != nil {
				return err
			}
		}
		return nil
	})
	backuptest.Update(s.t, s.store, s.addHistory)
	return s
}

// addHistory adds acks, holds, rotations, revocations and the other records that accumulate over time.
func (s *site) addHistory(tx store.Tx) error {
	now := s.clock.Now()
	var errs []error
	pub := func(i int) wire.PublicKey { return s.hosts[i].Pub() }
	_, err := tx.AckThrough(pub(0), firstSeqs(tx, pub(0), 5)[4])
	errs = append(errs, err)
	for _, seq := range firstSeqs(tx, pub(1), 3) {
		errs = append(errs, tx.Hold(pub(1), seq, now, "test", "looked odd"))
	}
	for _, i := range []int{2, 3} { // each of these hosts rotates its key twice
		for range 2 {
			next := wiretest.NewHost(s.hosts[i].Name)
			rec := wire.MakeRotation(s.hosts[i].Key, next.Key, next.Name, next.Enc.Public(), now)
			_, err := tx.Rotate(store.Rotation{Old: pub(i), New: next.Pub(), Name: next.Name, Record: rec, At: now})
			errs = append(errs, err)
			s.hosts[i] = next
		}
	}
	for _, i := range []int{4, 5} {
		_, err := tx.Revoke(pub(i), now)
		errs = append(errs, err)
	}
	errs = append(errs, tx.AddDenial(store.Denial{HostFP: "dead-beef", Reason: "spam", Source: "test", AddedAt: now}),
		tx.PutDenyList(store.DenyList{ID: "jti", Source: "test", IAT: now, Expires: now}), tx.AddAlert(store.Alert{At: now, Kind: "test", Text: "not told yet"}),
		tx.AddEvidence(store.Evidence{Org: [16]byte{1}, Aggregate: "a", Type: "test", ResourceID: "a", At: now, Payload: "{}"}),
		tx.AddEvidence(store.Evidence{EventID: [16]byte{1}, Org: [16]byte{1}, Aggregate: "a", AggregateSeq: 1, Type: "test", Class: "metadata", Resource: "session", ResourceID: "a", ResourceVersion: 1,
			At: now, AvailableAt: now, Payload: "{}"}),
		tx.PutDelivery(store.Delivery{ID: "1", Channel: "ops", Kind: "test", Alerts: 1, State: store.DeliveryPending, CreatedAt: now, NextAt: now}),
		tx.PutDelivery(store.Delivery{ID: "2", Channel: "ops", Kind: "test", Alerts: 1, State: store.DeliverySending, CreatedAt: now, StartedAt: now}))
	list, sig := wire.MakeSenderList(s.hosts[6].Key, []wire.PublicKey{pub(7)}, now)
	errs = append(errs, tx.PutSenderList(store.SenderList{Target: pub(6), Senders: []wire.PublicKey{pub(7)}, IAT: now, Record: list, Sig: sig}))
	return errors.Join(errs...)
}

func firstSeqs(r store.Reader, target wire.PublicKey, n int) (seqs []int64) {
	_ = r.Page(target, 0, n, func(it store.Item) bool { seqs = append(seqs, it.Seq); return true })
	return seqs
}

func (s *site) enrol(tx store.Tx, h *wiretest.Host) error {
	if err := backuptest.Enrol(tx, h.Pub(), h.Name, "", s.clock.Now()); err != nil {
		return err
	}
	return backuptest.PublishEncKey(tx, h.Key, h.Name, h.Enc.Public(), s.clock.Now())
}

func (s *site) mail(tx store.Tx, from, to *wiretest.Host, body string) error {
	id, w := from.Envelope(to, "hello", body)
	_, err := tx.Insert(store.Item{
		Target: to.Pub(), Sender: from.Pub(), SenderHost: from.Name, Kind: store.KindEnvelope, ID: id, Hash: wire.Hash(w),
		Size: int64(len(w)), AcceptedAt: s.clock.Now(), ExpiresAt: s.clock.Now().Add(14 * 24 * time.Hour), Wire: w,
	})
	return err
}

func (s *site) open() {
	s.t.Helper()
	s.store = backuptest.OpenStore(s.t, s.dir, s.key.Public(), s.clock.Now)
	s.t.Cleanup(s.close)
	backuptest.Update(s.t, s.store, func(tx store.Tx) error { return tx.SetHeartbeat(s.clock.Now()) })
}

// close checks and closes the live store. It may be called twice.
func (s *site) close() {
	if s.store == nil {
		return
	}
	if err := errors.Join(s.store.Check(context.Background()), s.store.Close()); err != nil {
		s.t.Errorf("close the live store: %v", err)
	}
	s.store = nil
}

func (s *site) folder() *backup.Folder {
	return &backup.Folder{Dir: filepath.Join(s.dir, "backups"), StoreDir: s.dir, Key: s.key.Public(), Keep: 7, Version: "test", Now: s.clock.Now}
}

// backup takes a backup and returns its path.
func (s *site) backup() string {
	s.t.Helper()
	r, err := s.folder().Create(context.Background(), s.store, "", func(string, int64, int64) {})
	if err != nil {
		s.t.Fatal(err)
	}
	return r.File
}

func (s *site) options(file string) Options {
	return Options{
		File: file, Source: FromBackup, Scratch: filepath.Dir(file), Key: s.key, Limits: relay.DefaultLimits(), Version: "test", Now: s.clock.Now,
	}
}

// drill runs a drill and checks that it leaves no scratch folder.
func (s *site) drill(ctx context.Context, o Options) (Receipt, error) {
	s.t.Helper()
	r, err := Run(ctx, o)
	if left := scratchIn(o.Scratch); len(left) > 0 {
		s.t.Errorf("got %v left in the scratch folder; want nothing", left)
	}
	return r, err
}

// scratchIn lists the drill scratch folders in dir.
func scratchIn(dir string) []string {
	return testkit.Must(filepath.Glob(filepath.Join(dir, ".drill-*")))
}

// fingerprint describes the path, mode, time and hash of everything in dir except scratch folders.
func fingerprint(t testing.TB, dir string) (lines []string) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if strings.HasPrefix(d.Name(), ".drill-") {
			return filepath.SkipDir
		}
		st, err := d.Info()
		if err != nil {
			return err
		}
		if d.IsDir() { // creating a scratch folder changes its parent's time
			lines = append(lines, fmt.Sprintf("%s %v", path, st.Mode()))
			return nil
		}
		b, err := os.ReadFile(path)
		lines = append(lines, fmt.Sprintf("%s %v %v %x", path, st.Mode(), st.ModTime(), sha256.Sum256(b)))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return lines
}

func wantSame(t testing.TB, what string, before, after []string) {
	t.Helper()
	if !slices.Equal(before, after) {
		t.Errorf("%s: got\n%s\nwant\n%s", what, strings.Join(after, "\n"), strings.Join(before, "\n"))
	}
}

// wantGoroutines waits for a drill's goroutines to exit. Some outlive their connections briefly.
func wantGoroutines(t testing.TB, before int) {
	t.Helper()
	exited := false
	defer func() {
		if !exited {
			buf := make([]byte, 1<<20)
			t.Logf("got %d goroutines; want the %d before\n%s", runtime.NumGoroutine(), before, buf[:runtime.Stack(buf, true)])
		}
	}()
	testkit.WaitUntil(t, "the drill's goroutines exit", func() bool { return runtime.NumGoroutine() <= before })
	exited = true
}

// change runs SQL statements on a store's file.
func change(t testing.TB, path string, statements ...string) {
	t.Helper()
	db := testkit.Must(sql.Open("sqlite", "file:"+path+"?_pragma=busy_timeout(5000)"))
	defer db.Close()
	for _, s := range statements {
		res, err := db.Exec(s)
		if err != nil {
			t.Errorf("%s: %v", s, err)
			continue
		}
		if n, _ := res.RowsAffected(); n == 0 && !strings.HasPrefix(s, "PRAGMA") {
			t.Errorf("%s: changed nothing", s)
		}
	}
}

func checkOf(r Receipt, name string) *backup.Check {
	for i := range r.Checks {
		if r.Checks[i].Name == name {
			return &r.Checks[i]
		}
	}
	return nil
}
