package service_test

import (
	"context"
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// withRetention makes a reload set the retention to *days.
func withRetention(days *int64) func(*service.Options) {
	return func(o *service.Options) {
		r := o.Relay
		p := servicetest.ProcessOf(o)
		p.Retention = days
		p.OnReload = func(dryRun bool) (_, _ []string, _ error) {
			if dryRun {
				return nil, nil, nil
			}
			limits := r.Limits()
			limits.RetentionDays = *days
			r.SetLimits(limits)
			return nil, nil, nil
		}
	}
}

func TestRaisedRetentionCountsEarlierExpiries(t *testing.T) {
	t.Parallel()
	var days int64
	r := newRig(t, withRetention(&days))
	r.queueFor("laptop", store.KindEnvelope, 2, 14*oneDay)
	r.queueFor("laptop", store.KindEnvelope, 1, 30*oneDay)
	r.queueFor("laptop", store.KindEnvelope, 1, 0)
	held := r.put("studio", "held", "sender")
	r.Update(func(tx store.Tx) error { return tx.Hold(held.Target, held.Seq, r.Now(), "test", "test") })
	for _, step := range []struct {
		days, items int64 // -1 if nothing is counted
		warning     string
	}{
		{14, -1, ""}, {7, -1, ""}, {14, 0, ""},
		{30, 3, "the longer retention applies only to new mail: 3 queued items keep their earlier expiry time"},
	} {
		days = step.days
		for _, res := range []admin.ReloadResult{testkit.Must(r.PlanReload(t.Context(), byAnn)), testkit.Must(r.Reload(t.Context(), byAnn))} {
			items := int64(-1)
			if res.EarlierExpiry != nil {
				items = res.EarlierExpiry.Items
			}
			if items != step.items || res.Warning != step.warning {
				t.Errorf("got %d items and the warning %q; want %+v", items, res.Warning, step)
			}
		}
	}
}

type breakableStore struct {
	service.Store
	broken *bool
}

func (s breakableStore) View(ctx context.Context, fn func(store.Reader) error) error {
	if *s.broken {
		return errors.New("I/O error")
	}
	return s.Store.View(ctx, fn)
}

func TestFailedCountDoesNotFailTheReload(t *testing.T) {
	t.Parallel()
	days, broken := int64(30), false
	r := newRig(t, withRetention(&days), func(o *service.Options) { o.Store = breakableStore{o.Store, &broken} })
	broken = true
	res, err := r.Reload(t.Context(), byAnn)
	broken = false
	testkit.NoError(t, err)
	testkit.Contains(t, "the warning", res.Warning, "could not be counted: I/O error")
	testkit.Equal(t, "the count", res.EarlierExpiry, nil)
}
