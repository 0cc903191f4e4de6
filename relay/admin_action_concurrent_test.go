package relay_test

//test:file core

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Admin actions and periodic work overlap with pushes. Every accepted item is queued once.
func TestAdminActionsDuringTraffic(t *testing.T) {
	t.Parallel()
	r, ctx := newRig(t, withAccounts), t.Context()
	sender, target, doomed := r.Enrol("sender"), r.Enrol("target"), r.Enrol("doomed", "acme")
	r.requireApproval(true)
	from, accepted := r.caller(sender), int64(0)
	var all sync.WaitGroup
	for _, step := range []func(i int) error{
		func(int) error {
			results, err := r.Relay.Push(ctx, from, []wire.PushItem{relaytest.Mail(sender, target), relaytest.Mail(sender, doomed)})
			if e, ok := errors.AsType[*relay.Error](err); ok && e.Code == "MAINTENANCE" {
				return nil
			}
			if err == nil && results[0].Status == relay.StatusAccepted {
				accepted++
			}
			return err
		},
		func(i int) error {
			_, _, err := r.Relay.SetMaintenance(ctx, i%4 == 2, operator)
			return err
		},
		func(i int) error {
			_, _, err := r.Relay.SetQuota(ctx, relay.QuotaSubject{Host: target.Pub()}, relay.Quota{Items: int64(1 + i/2)}, 0, operator)
			return err
		},
		func(i int) error {
			h := wiretest.NewHost(fmt.Sprint("new", i))
			if r.join(h, "", "") == nil {
				return errors.New("a host enrolled without approval")
			}
			keys := []wire.PublicKey{h.Pub()}
			_, approveErr := r.Relay.Approve(ctx, keys, nil, operator)
			joinErr := r.join(h, "", "")
			_, err := r.Relay.ForgetHosts(ctx, keys, time.Time{}, operator)
			return errors.Join(approveErr, joinErr, err)
		},
		func(int) error {
			_, startErr := r.Relay.StartPurge(ctx, "acme", operator)
			_, err := r.Relay.ContinuePurge(ctx, "acme")
			return errors.Join(startErr, err)
		},
		func(int) error { return errors.Join(r.Relay.WriteHeartbeat(ctx), r.Relay.RecordStats(ctx)) },
		func(int) error {
			_, statusErr := r.Relay.Status(ctx)
			_, statsErr := r.Relay.Stats(ctx, t0, 0)
			_, err := r.Relay.Rejections(ctx)
			return errors.Join(statusErr, statsErr, err, r.Store.View(ctx, func(v store.Reader) error { _, err := r.Relay.Quotas(v); return err }))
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
