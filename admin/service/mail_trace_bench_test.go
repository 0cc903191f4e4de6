package service_test

import (
	"bytes"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

const benchDedupRows = 1_000_000

// BenchmarkTrace measures traces among a million dedup rows, and pushes to that store.
// Hosts make ULIDs; random IDs are the worst case.
func BenchmarkTrace(b *testing.B) {
	for _, ids := range []struct {
		name string
		make func(time.Time) string
	}{
		{"ulid", wire.NewID},
		{"random", func(time.Time) string {
			return strings.NewReplacer("I", "0", "L", "1", "O", "8", "U", "9").Replace(rand.Text())
		}},
	} {
		for _, senders := range []int{16, 10_000} {
			b.Run(fmt.Sprintf("ids=%s/senders=%d", ids.name, senders), func(b *testing.B) {
				tb := newTraceBench(b, senders, ids.make)
				for _, batch := range []int{1, 100} {
					b.Run(fmt.Sprint("push=", batch), func(b *testing.B) { tb.measurePushes(b, batch) })
				}
				b.Run("trace", tb.measureTraces)
			})
		}
	}
}

type traceBench struct {
	*admintest.Rig
	hosts    []wire.PublicKey
	newID    func(time.Time) string
	ids      []string // a sample of the stored ones
	requests int
}

func newTraceBench(b *testing.B, hosts int, newID func(time.Time) string) *traceBench {
	t, relayKey := &traceBench{newID: newID}, admintest.NewKey()
	var enrolled []store.Enrolment
	for i := range hosts {
		t.hosts = append(t.hosts, key(fmt.Sprint(i)))
		enrolled = append(enrolled, store.Enrolment{Key: t.hosts[i], Name: fmt.Sprint("host-", i)})
	}
	file := sqlite.Options{Dir: b.TempDir(), Key: relayKey.Public()}
	st := admintest.OpenSQLite(b, file)
	admintest.AddHosts(b, st, time.Now(), enrolled...)
	testkit.NoError(b, st.Close())
	testkit.NoError(b, t.fill(filepath.Join(file.Dir, sqlite.FileName)))

	t.Rig = admintest.New(b, admintest.Options{Key: relayKey, Store: admintest.OpenSQLite(b, file), Relay: func(o *relay.Options) {
		l := &o.Limits
		l.PushesPerMinute, l.MaxQueueItems, l.MaxSenderItems, l.MaxQueueBytes, l.MaxSenderBytes = 1e6, 1e7, 1e7, 1e12, 1e12
	}})
	return t
}

// fill writes the dedup rows of one message a second.
func (tb *traceBench) fill(path string) (err error) {
	db, err := sql.Open("sqlite", "file:"+path+"?_pragma=cache_size(-400000)&_pragma=synchronous(off)")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	db.SetMaxOpenConns(1)
	if _, err := db.Exec("BEGIN"); err != nil {
		return err
	}
	insert, err := db.Prepare("INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at) VALUES (?, ?, ?, zeroblob(32), ?4, ?4)")
	if err != nil {
		return err
	}
	start := time.Now().Add(-benchDedupRows * time.Second)
	for i := range benchDedupRows {
		at := start.Add(time.Duration(i) * time.Second)
		id := tb.newID(at)
		if i%1000 == 0 {
			tb.ids = append(tb.ids, id)
		}
		if _, err := insert.Exec(tb.hosts[i%len(tb.hosts)][:], id, tb.hosts[(i*7+1)%len(tb.hosts)][:], at.UnixMilli()); err != nil {
			return err
		}
	}
	_, err = db.Exec("COMMIT")
	return err
}

func (tb *traceBench) measureTraces(b *testing.B) {
	var times []time.Duration
	for _, id := range tb.ids {
		began := time.Now()
		got, err := tb.Trace(b.Context(), admin.TraceQuery{ID: id})
		if err != nil || len(got.Targets) != 1 {
			b.Fatalf("got %+v, %v; want one copy", got, err)
		}
		times = append(times, time.Since(began))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ms(median(times)), "ms-median")
	b.ReportMetric(ms(slices.Max(times)), "ms-max")
}

func (tb *traceBench) measurePushes(b *testing.B, batch int) {
	requests := b.N * max(800/batch, 16)
	began, used := time.Now(), cpuTime(b)
	testkit.NoError(b, tb.push(b, requests, batch))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(requests*batch)/time.Since(began).Seconds(), "items/s")
	b.ReportMetric(float64(requests*batch)/(cpuTime(b)-used).Seconds(), "items/cpu-s")
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	testkit.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// push sends requests of 3 KiB envelopes, 16 at a time. The last item joins the sample,
// so that traces also count positions in deep queues.
func (tb *traceBench) push(b *testing.B, requests, batch int) error {
	host := wiretest.NewHost("host")
	id, envelope := host.Envelope(host, "hello", strings.Repeat("x", 900))
	var g errgroup.Group
	g.SetLimit(16)
	var last string
	for range requests {
		tb.requests++
		from, to := tb.hosts[tb.requests*7919%len(tb.hosts)], tb.hosts[(tb.requests*104729+1)%len(tb.hosts)]
		items := make([]wire.PushItem, batch)
		for i := range items {
			last = tb.newID(time.Now())
			items[i] = wire.PushItem{ID: last, IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true,
				Targets: []wire.PushTarget{{Key: to, KeyOK: true, WireOK: true, Wire: bytes.ReplaceAll(envelope, []byte(id), []byte(last))}}}
		}
		g.Go(func() error {
			results, err := tb.Relay.Push(b.Context(), relay.Caller{Enrolment: store.Enrolment{Key: from}}, items)
			if err == nil && results[0].Status != relay.StatusAccepted {
				err = errors.New(results[0].Status)
			}
			return err
		})
	}
	tb.ids = append(tb.ids, last)
	return g.Wait()
}
