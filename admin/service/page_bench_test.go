package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// BenchmarkAdminLists fetches the first page of each screen from a store with 1,000 items
// in 100 queues, and from one with a million in 100,000. Times are medians, and "x" is the
// ratio of large to small.
func BenchmarkAdminLists(b *testing.B) {
	small := newBenchService(b, 100, 1000)
	large := newBenchService(b, 100_000, 1_000_000)
	page := admin.Paging{Limit: 50}
	for _, call := range []struct {
		name string
		ask  func(ctx context.Context, l *service.Local) error
	}{
		{"overview", func(ctx context.Context, l *service.Local) error { _, err := l.Overview(ctx); return err }},
		{"queues-depth", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Queue], error) {
			return l.Queues(ctx, admin.QueueFilter{Paging: page, Sort: store.ByDepth})
		})},
		{"queues-bytes", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Queue], error) {
			return l.Queues(ctx, admin.QueueFilter{Paging: page, Sort: store.ByBytes})
		})},
		{"queues-oldest", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Queue], error) {
			return l.Queues(ctx, admin.QueueFilter{Paging: page, Sort: store.ByOldest})
		})},
		{"items", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Item], error) {
			return l.Items(ctx, admin.ItemFilter{Paging: page})
		})},
		{"enrolments", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Enrolment], error) {
			return l.Enrolments(ctx, admin.EnrolmentFilter{Paging: page})
		})},
		{"senders", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.SenderList], error) {
			return l.SenderLists(ctx, page)
		})},
		{"quarantine", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Quarantined], error) {
			return l.Quarantine(ctx, admin.QuarantineFilter{Paging: page})
		})},
		{"denials", first(func(ctx context.Context, l *service.Local) (admin.Page[admin.Denial], error) {
			return l.Denials(ctx, admin.DenialFilter{Paging: page})
		})},
		{"rejected", func(ctx context.Context, l *service.Local) error {
			_, err := l.JoinRequests(ctx, admin.JoinFilter{Paging: page, State: relay.StateRejected})
			return err
		}},
		{"approve-unknown", func(ctx context.Context, l *service.Local) error {
			_, err := l.Approve(ctx, admin.ApprovalAction{Action: admin.Action{Actor: "bench"}, Hosts: []string{wire.PublicKey{1}.Fingerprint()}})
			if !errors.Is(err, errkind.ErrNotFound) {
				return fmt.Errorf("got %v; want ErrNotFound", err)
			}
			return nil
		}},
		{"resolve", func(ctx context.Context, l *service.Local) error { _, err := l.Resolve(ctx, "host-000099"); return err }},
		{"status", func(ctx context.Context, l *service.Local) error { _, err := l.Status(ctx); return err }},
		{"jobs", func(ctx context.Context, l *service.Local) error { _, err := l.Jobs(ctx); return err }},
		{"log", func(ctx context.Context, l *service.Local) error {
			_, err := l.Log(ctx, admin.LogFilter{Limit: 50})
			return err
		}},
	} {
		b.Run(call.name, func(b *testing.B) {
			var of [2][]time.Duration
			for range max(b.N, 100) {
				for i, l := range []*service.Local{small, large} { // alternate, so that machine noise affects both
					began := time.Now()
					testkit.NoError(b, call.ask(b.Context(), l))
					of[i] = append(of[i], time.Since(began))
				}
			}
			few, many := median(of[0]), median(of[1])
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(ms(few), "ms-1k")
			b.ReportMetric(ms(many), "ms-1M")
			b.ReportMetric(float64(many)/float64(few), "x")
		})
	}
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func median(d []time.Duration) time.Duration {
	slices.Sort(d)
	return d[len(d)/2]
}

// first returns a function that fetches a first page and checks that it is full.
func first[T any](ask func(context.Context, *service.Local) (admin.Page[T], error)) func(context.Context, *service.Local) error {
	return func(ctx context.Context, l *service.Local) error {
		p, err := ask(ctx, l)
		if err == nil && len(p.Items) != 50 {
			err = fmt.Errorf("got a page of %d rows; want 50", len(p.Items))
		}
		return err
	}
}

// newBenchService returns an admin service for a store with the given numbers of hosts and items.
func newBenchService(b *testing.B, hosts, items int) *service.Local {
	b.Helper()
	key := admintest.NewKey()
	st := admintest.OpenSQLite(b, sqlite.Options{Key: key.Public()})
	testkit.NoError(b, fillStore(b, st, hosts, items))
	return admintest.New(b, admintest.Options{
		Key: key, Store: st,
		Relay: func(o *relay.Options) { o.RequireApproval = true },
		Admin: []func(*service.Options){admintest.WithSchedules},
	}).Local
}

// fillStore enrols hosts with sender lists and spreads the items evenly over their queues.
// 60 items are 1 MiB each. It also holds 60 items and adds 60 denials.
func fillStore(b *testing.B, s *sqlite.Store, hosts, items int) error {
	ctx, now := b.Context(), time.Now().UTC().Truncate(time.Millisecond)
	keys, enrolled := make([]wire.PublicKey, hosts), make([]store.Enrolment, hosts)
	for i := range keys {
		enrolled[i].Name = fmt.Sprintf("host-%06d", i)
		keys[i] = key(enrolled[i].Name)
	}
	body := make([]byte, 1200)
	for at := 0; at < hosts; at += 50 {
		admintest.AddHosts(b, s, now, enrolled[at:min(at+50, hosts)]...)
		if err := s.Update(ctx, func(tx store.Tx) error {
			for i := at; i < min(at+50, hosts); i++ {
				sender := keys[(i+1)%hosts]
				if err := tx.PutSenderList(store.SenderList{Target: keys[i], Senders: []wire.PublicKey{sender}, IAT: now, Record: []byte("{}"), Sig: "s"}); err != nil {
					return err
				}
				for n := range items / hosts {
					it := store.Item{Target: keys[i], Kind: store.KindEnvelope, ID: fmt.Sprintf("%d-%d", i, n), Sender: sender, SenderHost: "sender",
						AcceptedAt: now.Add(time.Duration(i%5000) * time.Second), ExpiresAt: now.Add(300 * time.Hour), Wire: body}
					if i < 60 && n == 0 {
						it.Wire = make([]byte, 1<<20)
					}
					if _, err := tx.Insert(it); err != nil {
						return err
					}
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return s.Update(ctx, func(tx store.Tx) error {
		var refs []store.Item
		if err := tx.Items(store.ItemMark{}, func(it store.Item) bool { refs = append(refs, it); return len(refs) < 60 }); err != nil {
			return err
		}
		for i, it := range refs {
			if err := errors.Join(tx.Hold(it.Target, it.Seq, now, "bench", "bench"),
				tx.AddDenial(store.Denial{HostFP: keys[i].Fingerprint(), Reason: "bench", Source: "operator", AddedAt: now})); err != nil {
				return err
			}
		}
		for range 60 {
			if err := tx.AppendLog(now, "sweep", []byte(`{"bench":true}`)); err != nil {
				return err
			}
		}
		return nil
	})
}
