package service_test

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

	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// recordRig is a relay without jobs. Its record reaches the bucket only through flush.
type recordRig struct {
	*admintest.Rig
	bucket   *admintest.Bucket
	uploaded atomic.Int64 // bytes of records
}

var testAction = relay.Action{Actor: "ann", Reason: "a test"}

func openSQLite(t testing.TB, key wire.PublicKey) service.Store {
	return admintest.OpenSQLite(t, sqlite.Options{Key: key})
}

func openPostgres(t testing.TB, key wire.PublicKey) service.Store {
	st := pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: key})
	t.Cleanup(func() { testkit.NoError(t, st.Check(context.Background())) })
	return st
}

func newRecordRig(t testing.TB, open func(testing.TB, wire.PublicKey) service.Store) *recordRig {
	r := &recordRig{bucket: admintest.StartBucket(t)}
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if q.Method == http.MethodPut && strings.Contains(q.URL.Path, "/access/") {
			r.uploaded.Add(q.ContentLength)
		}
		next.ServeHTTP(w, q)
	})
	key := admintest.NewKey()
	r.Rig = admintest.New(t, admintest.Options{Key: key, Store: open(t, key.Public()), Admin: []func(*service.Options){r.bucket.Use}})
	return r
}

func (r *recordRig) folder() *offsite.Folder { return r.bucket.Folder(r.Key.Public()) }

// flush uploads the pending changes and returns their size.
func (r *recordRig) flush() int64 {
	testkit.NoError(r.T, r.FlushRevocations(r.T.Context()))
	return r.uploaded.Swap(0)
}

// mergeInto merges the bucket's record into st, as a start does. A start goes on without the
// record if the listing times out, so a merge that took that long is repeated.
func (r *recordRig) mergeInto(merging *relay.Control, st service.Store) {
	r.T.Helper()
	const listTimeout = 3 * time.Second
	o := service.MergeOptions{Relay: merging, Store: st, Dir: r.T.TempDir(), Key: r.Key, Bucket: r.folder(), Log: slog.New(slog.DiscardHandler)}
	testkit.WaitUntil(r.T, "the bucket is listed in time", func() bool {
		began := time.Now()
		testkit.NoError(r.T, service.MergeBucket(r.T.Context(), o))
		return time.Since(began) < listTimeout
	})
}

// hostsOf returns an enrolment for each key.
func hostsOf(keys ...wire.PublicKey) (hosts []store.Enrolment) {
	for _, k := range keys {
		hosts = append(hosts, store.Enrolment{Key: k, Name: "host"})
	}
	return hosts
}

// approveHosts enrols and approves n hosts, and uploads the full record.
func (r *recordRig) approveHosts(n int) (keys []wire.PublicKey) {
	for range n {
		keys = append(keys, admintest.NewKey().Public())
	}
	r.AddHosts(hostsOf(keys...)...)
	for some := range slices.Chunk(keys, 100) {
		_, err := r.Relay.Approve(r.T.Context(), some, nil, testAction)
		testkit.NoError(r.T, err)
	}
	r.flush()
	return keys
}

func (r *recordRig) revoke(key wire.PublicKey) {
	_, err := r.Relay.RevokeHost(r.T.Context(), key, testAction)
	testkit.NoError(r.T, err)
}

// changeAtRandom makes one change to the record, and replaces the key of a host that rotates.
func (r *recordRig) changeAtRandom(random *rand.Rand, hosts []wire.PrivateKey) {
	ctx, i := r.T.Context(), random.IntN(len(hosts))
	key := hosts[i].Public()
	e, err := store.View(ctx, r.Store, func(v store.Reader) (store.Enrolment, error) { return v.Enrolment(key) })
	testkit.NoError(r.T, err)
	if !e.Live() {
		return
	}
	switch random.IntN(8) {
	case 0:
		_, err = r.Relay.RevokeHost(ctx, key, testAction)
	case 1, 2:
		next := admintest.NewKey()
		if _, refused := r.Relay.Rotate(ctx, wire.MakeRotation(hosts[i], next, "host", wire.EncPublicKey{1}, time.Now())); refused == nil {
			hosts[i] = next
		}
	case 3:
		_, err = r.Relay.Block(ctx, key, time.Time{}, testAction)
	case 4:
		var access revocation.Record
		if access, err = r.Store.RevocationRecord(ctx); len(access.Denials) > 0 {
			d := access.Denials[random.IntN(len(access.Denials))]
			_, err = r.Relay.Unblock(ctx, relay.DenialRef{ID: d.ID, HostFP: d.HostFP, AddedAt: d.AddedAt}, testAction)
		}
	case 5:
		_, err = r.Relay.Approve(ctx, []wire.PublicKey{key}, nil, testAction)
	case 6:
		_, _, err = r.Relay.SetMaintenance(ctx, random.IntN(2) == 0, testAction)
	case 7:
		_, err = r.Relay.BlockAccount(ctx, fmt.Sprint("account", i), testAction)
	}
	testkit.NoError(r.T, err)
}

// After any changes, a store that has only the hosts' first keys gets every decision from the
// full record and the latest upload of changes.
func testRecordRestoresEveryChange(t *testing.T, open func(testing.TB, wire.PublicKey) service.Store) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r, random := newRecordRig(t, open), rand.New(rand.NewPCG(seed, 0))
			older := open(t, r.Key.Public())
			hosts := make([]wire.PrivateKey, 12)
			for i := range hosts {
				hosts[i] = admintest.NewKey()
				r.AddHosts(hostsOf(hosts[i].Public())...)
				admintest.AddHosts(t, older, r.Now(), hostsOf(hosts[i].Public())...)
			}
			for step := range 60 {
				r.changeAtRandom(random, hosts)
				if step%4 != 3 {
					continue
				}
				r.flush()
				if step%20 != 19 {
					continue
				}
				merging := relay.Detached(relay.Options{Store: older, Key: r.Key, Limits: relay.DefaultLimits()})
				r.mergeInto(merging, older)
				if got, want := describeAccess(t, older), describeAccess(t, r.Store); !slices.Equal(got, want) {
					t.Fatalf("step %d: got\n%s\nwant\n%s", step, strings.Join(got, "\n"), strings.Join(want, "\n"))
				}
			}
		})
	}
}

func describeAccess(t *testing.T, st service.Store) (lines []string) {
	a, err := st.RevocationRecord(t.Context())
	testkit.NoError(t, err)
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

//test:slow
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
		r, first := newRecordRig(t, openSQLite), admintest.NewKey()
		older := openSQLite(t, r.Key.Public())
		merging := relay.Detached(relay.Options{Store: older, Key: r.Key, Limits: relay.DefaultLimits()})
		bystander := admintest.NewKey()
		r.AddHosts(hostsOf(first.Public(), bystander.Public())...)
		admintest.AddHosts(t, older, r.Now(), hostsOf(first.Public(), bystander.Public())...)
		rotate := func(on *relay.Control, key wire.PrivateKey, times int) wire.PublicKey {
			for range times {
				next := admintest.NewKey()
				_, err := on.Rotate(t.Context(), wire.MakeRotation(key, next, "host", wire.EncPublicKey{1}, time.Now()))
				testkit.NoError(t, err)
				key = next
			}
			return key.Public()
		}
		r.revoke(rotate(r.Relay, first, rotationsBefore))
		r.flush()
		thief, innocent := rotate(merging, first, 2), rotate(merging, bystander, 2)

		r.mergeInto(merging, older)
		got := describeAccess(t, older)
		if !slices.Contains(got, "revoked "+thief.Fingerprint()) || slices.Contains(got, "revoked "+innocent.Fingerprint()) {
			t.Errorf("%d rotations before the revocation: got %q; want %s revoked and %s live", rotationsBefore, got, thief.Fingerprint(), innocent.Fingerprint())
		}
	}
}
