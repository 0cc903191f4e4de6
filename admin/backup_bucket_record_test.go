package admin_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

type accessStore interface {
	store.Store
	admin.Store
	admin.AccessStore
}

// recordRig is a relay without jobs. Its record reaches the bucket only through flush.
type recordRig struct {
	testing.TB
	local    *admin.Local
	relay    *relay.Relay
	store    accessStore
	key      wire.PrivateKey
	client   *offsite.Client
	uploaded atomic.Int64 // bytes of records
}

var testDeed = relay.Action{Actor: "ann", Reason: "a test"}

func openSQLite(t testing.TB, key wire.PublicKey) accessStore {
	st, err := testdb.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: key})
	noErrors(t, err)
	t.Cleanup(func() { noErrors(t, st.Check(context.Background()), st.Close()) })
	return st
}

func openPostgres(t testing.TB, key wire.PublicKey) accessStore {
	st := pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: key})
	t.Cleanup(func() { noErrors(t, st.Check(context.Background())) })
	return st
}

func newKey(t testing.TB) wire.PrivateKey {
	key, err := wire.GenerateKey()
	noErrors(t, err)
	return key
}

func newRecordRig(t testing.TB, open func(testing.TB, wire.PublicKey) accessStore) *recordRig {
	s3 := s3test.Start(t)
	r := &recordRig{TB: t, key: newKey(t),
		client: offsite.NewClient(offsite.Config{Endpoint: s3.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey})}
	s3.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodPut && strings.Contains(q.URL.Path, "/access/") {
			r.uploaded.Add(q.ContentLength)
		}
		next.ServeHTTP(w, q)
	})
	r.store = open(t, r.key.Public())
	var err error
	r.relay, err = relay.New(t.Context(), relay.Options{Store: r.store, Key: r.key, Limits: relay.DefaultLimits(), Authority: authority.HostKey{}})
	noErrors(t, err)
	dir := t.TempDir()
	r.local, err = admin.NewLocal(admin.Options{Relay: r.relay, Store: r.store, Key: r.key, AllowUnencrypted: true, Offsite: &admin.Offsite{Folder: r.folder()},
		Backups: &backup.Folder{Dir: dir, StoreDir: dir, Key: r.key.Public(), Log: slog.New(slog.DiscardHandler), Now: time.Now}})
	noErrors(t, err)
	return r
}

func (r *recordRig) folder() *offsite.Folder {
	return r.client.Folder(offsite.Location{Bucket: s3test.Bucket, Key: "relay"}, r.key.Public())
}

// flush uploads the pending changes and returns their size.
func (r *recordRig) flush() int64 {
	noErrors(r, r.local.FlushRevocations(r.Context()))
	return r.uploaded.Swap(0)
}

func enrolIn(t testing.TB, st store.Store, keys ...wire.PublicKey) {
	noErrors(t, st.Update(t.Context(), func(tx store.Tx) error {
		for _, k := range keys {
			if err := tx.PutEnrolment(store.Enrolment{Key: k, Name: "host", AuthorizedBy: "host-key", EnrolledAt: time.Now()}); err != nil {
				return err
			}
		}
		return nil
	}))
}

// approveHosts enrols and approves n hosts, and uploads the full record.
func (r *recordRig) approveHosts(n int) (keys []wire.PublicKey) {
	for range n {
		keys = append(keys, newKey(r).Public())
	}
	enrolIn(r, r.store, keys...)
	for some := range slices.Chunk(keys, 100) {
		_, err := r.relay.Approve(r.Context(), some, testDeed)
		noErrors(r, err)
	}
	r.flush()
	return keys
}

func (r *recordRig) revoke(key wire.PublicKey) {
	_, err := r.relay.RevokeHost(r.Context(), key, testDeed)
	noErrors(r, err)
}

// changeAtRandom makes one change to the record, and replaces the key of a host that rotates.
func (r *recordRig) changeAtRandom(random *rand.Rand, hosts []wire.PrivateKey) {
	ctx, i := r.Context(), random.IntN(len(hosts))
	key := hosts[i].Public()
	e, err := storeio.View(ctx, r.store, func(v store.Reader) (store.Enrolment, error) { return v.Enrolment(key) })
	if noErrors(r, err); !e.Live() {
		return
	}
	switch random.IntN(8) {
	case 0:
		_, err = r.relay.RevokeHost(ctx, key, testDeed)
	case 1, 2:
		next := newKey(r)
		if _, refused := r.relay.Rotate(ctx, wire.MakeRotation(hosts[i], next, "host", wire.EncPublicKey{1}, time.Now())); refused == nil {
			hosts[i] = next
		}
	case 3:
		_, err = r.relay.Block(ctx, key, time.Time{}, testDeed)
	case 4:
		var access offsite.Access
		if access, err = r.store.Access(ctx); len(access.Denials) > 0 {
			d := access.Denials[random.IntN(len(access.Denials))]
			_, err = r.relay.Unblock(ctx, relay.DenialRef{ID: d.ID, HostFP: d.HostFP, AddedAt: d.AddedAt}, testDeed)
		}
	case 5:
		_, err = r.relay.Approve(ctx, []wire.PublicKey{key}, testDeed)
	case 6:
		_, _, err = r.relay.SetMaintenance(ctx, random.IntN(2) == 0, testDeed)
	case 7:
		_, err = r.relay.BlockAccount(ctx, fmt.Sprint("account", i), testDeed)
	}
	noErrors(r, err)
}

// After any changes, a store that has only the hosts' first keys gets every decision from the
// full record and the latest upload of changes.
func testRecordRestoresEveryChange(t *testing.T, open func(testing.TB, wire.PublicKey) accessStore) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r, random := newRecordRig(t, open), rand.New(rand.NewPCG(seed, 0))
			older := open(t, r.key.Public())
			hosts := make([]wire.PrivateKey, 12)
			for i := range hosts {
				hosts[i] = newKey(t)
				enrolIn(t, r.store, hosts[i].Public())
				enrolIn(t, older, hosts[i].Public())
			}
			for step := range 60 {
				if r.changeAtRandom(random, hosts); step%4 != 3 {
					continue
				}
				if r.flush(); step%20 != 19 {
					continue
				}
				merging := relay.Detached(relay.Options{Store: older, Key: r.key, Limits: relay.DefaultLimits()})
				noErrors(t, admin.MergeBucket(t.Context(), admin.MergeOptions{Relay: merging, Store: older, Dir: t.TempDir(), Key: r.key, Bucket: r.folder(), Log: slog.New(slog.DiscardHandler)}))
				if got, want := describeAccess(t, older), describeAccess(t, r.store); !slices.Equal(got, want) {
					t.Fatalf("step %d: got\n%s\nwant\n%s", step, strings.Join(got, "\n"), strings.Join(want, "\n"))
				}
			}
		})
	}
}

func describeAccess(t *testing.T, st accessStore) (lines []string) {
	a, err := st.Access(t.Context())
	noErrors(t, err)
	for _, e := range a.Revoked {
		lines = append(lines, "revoked "+e.Key.Fingerprint())
	}
	for _, r := range a.Rotations {
		lines = append(lines, "rotated "+r.Old.Fingerprint()+" to "+r.New.Fingerprint())
	}
	for _, d := range a.Denials {
		lines = append(lines, "denied "+d.HostFP)
	}
	for _, p := range a.Policies {
		lines = append(lines, fmt.Sprintf("policy %s %s %s", p.Kind, p.Subject, p.Value))
	}
	return slices.Sorted(slices.Values(lines))
}

func TestRecordRestoresEveryChange(t *testing.T) {
	t.Parallel()
	testRecordRestoresEveryChange(t, openSQLite)
}

func TestReplicasRecordRestoresEveryChange(t *testing.T) {
	t.Parallel()
	testRecordRestoresEveryChange(t, openPostgres)
}

func TestRevocationUploadsOnlyItsChange(t *testing.T) {
	t.Parallel()
	size := func(hosts int) int64 {
		r := newRecordRig(t, openSQLite)
		r.revoke(r.approveHosts(hosts)[0])
		return r.flush()
	}
	if few, many := size(2), size(300); few == 0 || many > few+few/10 {
		t.Errorf("got %d bytes with 2 hosts and %d with 300; want the same", few, many)
	}
}

// BenchmarkRevocation revokes one host and uploads the change, on relays with 1,000 and
// 100,000 approved hosts. The bucket runs in the same process.
func BenchmarkRevocation(b *testing.B) {
	for _, hosts := range []int{1000, 100_000} {
		b.Run(fmt.Sprint(hosts), func(b *testing.B) {
			r := newRecordRig(b, openSQLite)
			keys := r.approveHosts(hosts)
			r.revoke(keys[0]) // the first upload after a full record downloads that record
			r.flush()
			var bytes int64
			b.ReportAllocs()
			for i := 1; b.Loop(); i++ {
				r.revoke(keys[i%len(keys)])
				bytes += r.flush()
			}
			b.ReportMetric(float64(bytes)/float64(b.N), "uploaded-B/op")
		})
	}
}

// A thief who rotates a revoked key in a store that has lost the revocation does not escape
// it, whichever of the host's keys was stolen.
func TestMergeRevokesKeysRotatedMeanwhile(t *testing.T) {
	t.Parallel()
	for rotationsBefore := range 3 {
		r, first := newRecordRig(t, openSQLite), newKey(t)
		older := openSQLite(t, r.key.Public())
		merging := relay.Detached(relay.Options{Store: older, Key: r.key, Limits: relay.DefaultLimits()})
		bystander := newKey(t)
		enrolIn(t, r.store, first.Public(), bystander.Public())
		enrolIn(t, older, first.Public(), bystander.Public())
		rotate := func(on *relay.Relay, key wire.PrivateKey, times int) wire.PublicKey {
			for range times {
				next := newKey(t)
				_, err := on.Rotate(t.Context(), wire.MakeRotation(key, next, "host", wire.EncPublicKey{1}, time.Now()))
				noErrors(t, err)
				key = next
			}
			return key.Public()
		}
		r.revoke(rotate(r.relay, first, rotationsBefore))
		r.flush()
		thief, innocent := rotate(merging, first, 2), rotate(merging, bystander, 2)

		noErrors(t, admin.MergeBucket(t.Context(), admin.MergeOptions{Relay: merging, Store: older, Dir: t.TempDir(), Key: r.key, Bucket: r.folder(), Log: slog.New(slog.DiscardHandler)}))
		got := describeAccess(t, older)
		if !slices.Contains(got, "revoked "+thief.Fingerprint()) || slices.Contains(got, "revoked "+innocent.Fingerprint()) {
			t.Errorf("%d rotations before the revocation: got %q; want %s revoked and %s live", rotationsBefore, got, thief.Fingerprint(), innocent.Fingerprint())
		}
	}
}
