package relay_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Admin actions and periodic work overlap with pushes. Every accepted item is queued once.
func TestAdminActionsDuringTraffic(t *testing.T) {
	t.Parallel()
	r, ctx := newRig(t, withAccounts), t.Context()
	sender, target, doomed := r.enrol("sender"), r.enrol("target"), r.enrol("doomed", "acme")
	r.requireApproval(true)
	from, accepted := r.caller(sender), int64(0)
	var all sync.WaitGroup
	for _, step := range []func(i int) error{
		func(int) error {
			results, err := r.relay.Push(ctx, from, []wire.PushItem{mail(sender, target), mail(sender, doomed)})
			if e, ok := errors.AsType[*relay.Error](err); ok && e.Code == "MAINTENANCE" {
				return nil
			}
			if err == nil && results[0].Status == relay.StatusAccepted {
				accepted++
			}
			return err
		},
		func(i int) error {
			_, _, err := r.relay.SetMaintenance(ctx, i%4 == 2, operator)
			return err
		},
		func(i int) error {
			_, _, err := r.relay.SetQuota(ctx, relay.QuotaSubject{Host: target.Pub()}, relay.Quota{Items: int64(1 + i/2)}, operator)
			return err
		},
		func(i int) error {
			h := wiretest.NewHost(fmt.Sprint("new", i))
			if r.join(h, "", "") == nil {
				return errors.New("a host enrolled without approval")
			}
			keys := []wire.PublicKey{h.Pub()}
			_, approveErr := r.relay.Approve(ctx, keys, operator)
			joinErr := r.join(h, "", "")
			_, err := r.relay.ForgetHosts(ctx, keys, time.Time{}, operator)
			return errors.Join(approveErr, joinErr, err)
		},
		func(int) error {
			_, startErr := r.relay.StartPurge(ctx, "acme", operator)
			_, err := r.relay.ContinuePurge(ctx, "acme")
			return errors.Join(startErr, err)
		},
		func(int) error { return errors.Join(r.relay.WriteHeartbeat(ctx), r.relay.RecordStats(ctx)) },
		func(int) error {
			_, statusErr := r.relay.Status(ctx)
			_, statsErr := r.relay.Stats(ctx, t0, 0)
			_, err := r.relay.Rejections(ctx)
			return errors.Join(statusErr, statsErr, err, r.store.View(ctx, func(v store.Reader) error { _, err := r.relay.Quotas(v); return err }))
		},
	} {
		all.Go(func() {
			for i := range 20 {
				if err := step(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	testkit.Equal(t, "queued", r.usage(target).Items, accepted)
	testkit.Equal(t, "queued for the purged host", r.usage(doomed).Items, 0)
}
