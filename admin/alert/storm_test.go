package alert_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// addAlerts stores n alerts, the i-th with the subject subject(i).
func (o *rig) addAlerts(n int, subject func(i int) string) {
	o.t.Helper()
	o.update(func(tx store.Tx) error {
		for i := range n {
			if err := tx.AddAlert(store.Alert{At: o.clock.Now(), Kind: "deny-list", Subject: subject(i), Text: fmt.Sprintf("host %d is denied", i)}); err != nil {
				return err
			}
		}
		return nil
	})
}

// hostSubject gives each alert of addAlerts its own subject.
func hostSubject(i int) string { return fmt.Sprint("host ", i) }

// unrouted reports whether any alert is waiting to be routed.
func (o *rig) unrouted() bool {
	o.t.Helper()
	var left []store.Alert
	testkit.NoError(o.t, o.real.View(context.Background(), func(r store.Reader) (err error) { left, err = r.Alerts(1); return err }))
	return len(left) > 0
}

// scaled returns n in a torture run and n/10 otherwise.
func scaled(n int) int {
	if os.Getenv("MBX_TORTURE_ROUNDS") != "" {
		return n
	}
	return n / 10
}

// txSizeStore is a store that records the most deliveries written in one transaction.
type txSizeStore struct {
	store.Store
	most int
}

type countingTx struct {
	store.Tx
	puts int
}

func (tx *countingTx) PutDelivery(d store.Delivery) error { tx.puts++; return tx.Tx.PutDelivery(d) }

func (w *txSizeStore) Update(ctx context.Context, fn func(tx store.Tx) error) error {
	return w.Store.Update(ctx, func(tx store.Tx) error {
		c := &countingTx{Tx: tx}
		defer func() { w.most = max(w.most, c.puts) }()
		return fn(c)
	})
}

// Up to 100,000 alerts of one kind and subject produce only two short deliveries.
func TestStormOfOneSubject(t *testing.T) {
	t.Parallel()
	c := &fakeChannel{name: "ops"}
	o := newRig(t, to(singlePart{c}))
	n := scaled(100_000)
	o.alert("deny-list", "", "host x is denied")
	o.pass()
	o.addAlerts(n, func(int) string { return "" })
	for o.unrouted() {
		o.pass()
	}
	o.runFor(time.Hour, 10*time.Minute)
	all := o.list()
	testkit.Equal(t, "deliveries", len(all), 2)
	testkit.Equal(t, "alerts in the second", all[1].Alerts, int64(n))
	testkit.Equal(t, "its text", all[1].Text, fmt.Sprintf(`%d alerts since 2026-10-02 12:00 UTC, the first 9 and the last:
2026-10-02 12:00 host 0 is denied
2026-10-02 12:00 host 1 is denied
2026-10-02 12:00 host 2 is denied
2026-10-02 12:00 host 3 is denied
2026-10-02 12:00 host 4 is denied
2026-10-02 12:00 host 5 is denied
2026-10-02 12:00 host 6 is denied
2026-10-02 12:00 host 7 is denied
2026-10-02 12:00 host 8 is denied
2026-10-02 12:00 host %d is denied`, n, n-1))
	testkit.Equal(t, "arrived", len(c.arrived), 2)
}

// Each subject gets its own delivery until 10,000 are pending. After that, one delivery
// covers all further alerts of the kind. No transaction handles more than a page.
func TestStormOfManySubjects(t *testing.T) {
	if testing.Short() {
		t.Skip("bulk test: see make test-full")
	}
	t.Parallel()
	later := &alert.SendError{Class: alert.NotSent, RetryAfter: time.Hour, Err: errors.New("too many requests")}
	c := &fakeChannel{name: "ops", cues: []sendResult{{err: later}}}
	o := newRig(t, to(singlePart{c}))
	w := &txSizeStore{Store: o.real}
	o.store = w
	o.Dispatcher = o.courier()
	o.addAlerts(11_000, hostSubject)
	for o.unrouted() {
		o.pass()
	}
	all := o.list()
	testkit.Equal(t, "deliveries", len(all), 10_001)
	most := slices.MaxFunc(all, func(a, b store.Delivery) int { return cmp.Compare(a.Alerts, b.Alerts) })
	testkit.Equal(t, "the largest one", fmt.Sprintf("%q %d", most.Subject, most.Alerts), `"" 1000`)
	testkit.Equal(t, "most deliveries in one transaction", w.most, 200)
	testkit.Equal(t, "arrived at a channel that asked for an hour", c.count(), "")
}

// A backlog arrives in order and without duplicates, at 100 deliveries per channel and pass.
func TestBacklogDrains(t *testing.T) {
	t.Parallel()
	var chats []*fakeChannel
	var all []alert.Channel
	for i := range 5 {
		chats = append(chats, &fakeChannel{name: fmt.Sprint("ops", i)})
		all = append(all, singlePart{chats[i]})
	}
	o := newRig(t, to(all...))
	n := scaled(1200)
	var want []string
	for i := range n {
		want = append(want, fmt.Sprintf("host %d is denied", i))
	}
	o.addAlerts(n, hostSubject)
	for i := range (n + 99) / 100 {
		o.pass()
		testkit.Equal(t, fmt.Sprint("arrived after pass ", i+1), len(chats[0].arrived), min(100*(i+1), n))
		o.clock.Advance(5 * time.Second)
	}
	for _, c := range chats {
		if !slices.Equal(c.arrived, want) {
			t.Errorf("%s: got %d, from %q; want %d, in their order", c.name, len(c.arrived), c.arrived[:3], n)
		}
	}
}

// BenchmarkDrain sends 10,000 queued alerts, pass by pass.
func BenchmarkDrain(b *testing.B) {
	const n = 10_000
	var most uint64
	for b.Loop() {
		b.StopTimer()
		c := &fakeChannel{name: "ops"}
		o := newRig(b, to(singlePart{c}))
		o.addAlerts(n, hostSubject)
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		before := m.HeapAlloc
		b.StartTimer()
		for len(c.arrived) < n {
			o.pass()
			o.clock.Advance(5 * time.Second)
			runtime.ReadMemStats(&m)
			most = max(most, m.HeapAlloc-min(before, m.HeapAlloc))
		}
	}
	b.ReportMetric(n*float64(b.N)/b.Elapsed().Seconds(), "deliveries/s")
	b.ReportMetric(float64(most)/(1<<20), "MiB-heap")
}
