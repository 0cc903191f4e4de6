package admin_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// In each round, pushers hosts concurrently send pushes items each.
const (
	pushers = 16
	pushes  = 10
)

// BenchmarkPushBesideDeadChannels compares pushes to a relay whose three alert webhooks
// never respond with pushes to a relay without channels. The two alternate, because disk
// speed varies. "of-one-without" is the ratio of their median throughputs, and is 1 if dead
// channels cost nothing.
func BenchmarkPushBesideDeadChannels(b *testing.B) {
	hanging, reached := make(chan struct{}), make(chan struct{}, 100)
	dead := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached <- struct{}{}; <-hanging }))
	b.Cleanup(dead.Close)
	b.Cleanup(func() { close(hanging) })
	hook := fmt.Sprintf(`{"type":"webhook","url":%q}`, dead.URL)
	alerts, err := delivery.ParseSettings([]byte(fmt.Sprintf(`{"channels":{"a":%s,"b":%s,"c":%s}}`, hook, hook, hook)), delivery.ChannelOptions{Timeout: time.Hour})
	noErrors(b, err)
	relays := [2]*pushBench{newPushBench(b, alerts), newPushBench(b, delivery.Settings{})}
	for range alerts.Channels {
		<-reached
	}
	var took [2][]time.Duration
	for n := 0; b.Loop(); n++ {
		for turn := range relays {
			i := (n + turn) % 2
			took[i] = append(took[i], relays[i].pushRound(b))
		}
	}
	with, without := median(took[0]), median(took[1])
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(pushers*pushes/with.Seconds(), "pushes/s")
	b.ReportMetric(float64(without)/float64(with), "of-one-without")
}

// pushBench is a relay with running jobs, and the hosts that push to it.
type pushBench struct {
	store *sqlite.Store
	relay *relay.Relay
	from  []*wiretest.Host
	to    *wiretest.Host
}

func newPushBench(b *testing.B, alerts delivery.Settings) *pushBench {
	b.Helper()
	dir, log := b.TempDir(), slog.New(slog.DiscardHandler)
	key, err := wire.GenerateKey()
	noErrors(b, err)
	p := &pushBench{to: wiretest.NewHost("to")}
	if p.store, err = sqlite.Open(b.Context(), sqlite.Options{Dir: dir, Key: key.Public()}); err != nil {
		b.Fatal(err)
	}
	limits := relay.DefaultLimits()
	limits.PushesPerMinute = 1e9
	if p.relay, err = relay.New(b.Context(), relay.Options{Store: p.store, Key: key, Version: "bench", Limits: limits, Authority: authority.HostKey{},
		Observers: []relay.Observer{admin.AlertObserver{}}}); err != nil {
		b.Fatal(err)
	}
	err = p.store.Update(b.Context(), func(tx store.Tx) error {
		p.from = nil
		for n := range pushers + 1 {
			h := p.to
			if n < pushers {
				h = wiretest.NewHost(fmt.Sprint("from-", n))
				p.from = append(p.from, h)
			}
			if err := tx.PutEnrolment(store.Enrolment{Key: h.Pub(), Name: h.Name, AuthorizedBy: "host-key", EnrolledAt: time.Now()}); err != nil {
				return err
			}
		}
		return tx.AddAlert(store.Alert{At: time.Now(), Kind: "crashed", Text: "the first"})
	})
	noErrors(b, err)
	l, err := admin.NewLocal(admin.Options{Relay: p.relay, Store: p.store, Key: key, Version: "bench",
		Courier: delivery.New(delivery.Options{Store: p.store, Settings: alerts}),
		Backups: &backup.Folder{Dir: filepath.Join(dir, "backups"), StoreDir: dir, Key: key.Public(), Keep: 7, Version: "bench", Log: log, Now: time.Now}})
	noErrors(b, err)
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- l.RunJobs(ctx) }()
	b.Cleanup(func() {
		stop()
		if err := errors.Join(<-ended, p.store.Close()); err != nil {
			b.Error(err)
		}
	})
	return p
}

// pushRound times one round, in which every host pushes its items one at a time while an
// alert is stored.
func (p *pushBench) pushRound(b *testing.B) time.Duration {
	b.Helper()
	mail := make([][]wire.PushItem, pushers)
	for i, h := range p.from {
		for range pushes {
			id, w := h.Envelope(p.to, "hello", "the build is green")
			mail[i] = append(mail[i], wire.PushItem{ID: id, IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true,
				Targets: []wire.PushTarget{{Key: p.to.Pub(), KeyOK: true, Wire: w, WireOK: true}}})
		}
	}
	began := time.Now()
	var all sync.WaitGroup
	for i, h := range p.from {
		all.Go(func() {
			caller := relay.Caller{Enrolment: store.Enrolment{Key: h.Pub(), Name: h.Name}}
			for _, it := range mail[i] {
				if res, err := p.relay.Push(b.Context(), caller, []wire.PushItem{it}); err != nil || res[0].Status != relay.StatusAccepted {
					b.Errorf("push: got %+v, %v", res, err)
				}
			}
		})
	}
	all.Go(func() {
		if err := p.store.Update(b.Context(), func(tx store.Tx) error {
			return tx.AddAlert(store.Alert{At: time.Now(), Kind: "crashed", Text: "another one"})
		}); err != nil {
			b.Error(err)
		}
	})
	all.Wait()
	took := time.Since(began)
	if err := p.store.Update(b.Context(), func(tx store.Tx) error { // empty the queue for the next round
		head, err := tx.Head(p.to.Pub())
		if err == nil {
			_, err = tx.AckThrough(p.to.Pub(), head)
		}
		return err
	}); err != nil {
		b.Fatal(err)
	}
	return took
}
