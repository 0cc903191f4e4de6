package service_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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
	alerts, err := alert.ParseSettings([]byte(fmt.Sprintf(`{"channels":{"a":%s,"b":%s,"c":%s}}`, hook, hook, hook)), alert.ChannelOptions{Timeout: time.Hour})
	testkit.NoError(b, err)
	relays := [2]*pushBench{newPushBench(b, alerts), newPushBench(b, alert.Settings{})}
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
	*admintest.Rig
	from []*wiretest.Host
	to   *wiretest.Host
}

func newPushBench(b *testing.B, alerts alert.Settings) *pushBench {
	b.Helper()
	key := admintest.NewKey()
	st := admintest.OpenSQLite(b, sqlite.Options{Key: key.Public()})
	p := &pushBench{to: wiretest.NewHost("to")}
	p.Rig = admintest.New(b, admintest.Options{
		Key: key, Store: st,
		Relay: func(o *relay.Options) {
			withAlertObserver(o)
			o.Limits.PushesPerMinute = 1e9
		},
		Admin: []func(*service.Options){func(o *service.Options) {
			servicetest.ProcessOf(o).Has.Dispatcher = alert.New(alert.Options{Store: st, Settings: alerts})
		}},
	})
	for n := range pushers {
		p.from = append(p.from, wiretest.NewHost(fmt.Sprint("from-", n)))
	}
	for _, h := range append([]*wiretest.Host{p.to}, p.from...) {
		p.AddHosts(store.Enrolment{Key: h.Pub(), Name: h.Name})
	}
	p.Update(func(tx store.Tx) error {
		return tx.AddAlert(store.Alert{At: time.Now(), Kind: "crashed", Text: "the first"})
	})
	p.RunScheduler()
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
				if res, err := p.Relay.Push(b.Context(), caller, []wire.PushItem{it}); err != nil || res[0].Status != relay.StatusAccepted {
					b.Errorf("push: got %+v, %v", res, err)
				}
			}
		})
	}
	all.Go(func() {
		if err := p.Store.Update(b.Context(), func(tx store.Tx) error {
			return tx.AddAlert(store.Alert{At: time.Now(), Kind: "crashed", Text: "another one"})
		}); err != nil {
			b.Error(err)
		}
	})
	all.Wait()
	took := time.Since(began)
	if err := p.Store.Update(b.Context(), func(tx store.Tx) error { // empty the queue for the next round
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
