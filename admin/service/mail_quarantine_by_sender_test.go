package service_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// httpClient serves the rig on its admin socket until the test ends.
func (r *rig) httpClient() *api.Client {
	listener, err := api.Listen(r.Dir)
	testkit.NoError(r.T, err)
	ctx, stop := context.WithCancel(r.T.Context())
	ended := make(chan error, 1)
	go func() { ended <- api.Serve(ctx, listener, r.Local, nil, slog.New(slog.DiscardHandler)) }()
	r.T.Cleanup(func() { stop(); testkit.NoError(r.T, <-ended) })
	return api.At(r.Dir)
}

func TestQuarantineBySender(t *testing.T) {
	t.Parallel()
	r := newRig(t, withoutSchedules)
	r.enrol("a", "b", "c", "studio", "laptop")
	for _, it := range [][2]string{{"studio", "a1"}, {"studio", "b1"}, {"laptop", "a2"}, {"studio", "c1"}, {"laptop", "b2"}, {"studio", "a3"}} {
		target, id := it[0], it[1]
		_, err := r.Hold(t.Context(), admin.ItemAction{Action: byAnn, Items: []relay.ItemRef{r.put(target, id, id[:1])}})
		testkit.NoError(t, err)
		r.Clock.Advance(time.Second)
	}
	r.put("studio", "not held", "a")
	r.refusedPush("a", "no such kind")

	for name, service := range map[string]admin.API{"local": r.Local, "HTTP": r.httpClient()} {
		list := func(f admin.QuarantineFilter) (all []admin.Quarantined) {
			for {
				page, err := service.Quarantine(t.Context(), f)
				testkit.NoError(t, err)
				if all, f.After = append(all, page.Items...), page.Next; f.After == "" {
					return all
				}
			}
		}
		for _, tt := range []struct {
			name   string
			filter admin.QuarantineFilter
			want   []string
		}{
			{"all", admin.QuarantineFilter{BySender: true}, []string{"a3 3", "b2 2", "c1 1", "refused 0"}},
			{"of a sender", admin.QuarantineFilter{BySender: true, Sender: key("b")}, []string{"b2 2"}},
			{"of a target", admin.QuarantineFilter{BySender: true, Target: key("studio")}, []string{"a3 2", "c1 1", "b1 1"}},
			{"not grouped", admin.QuarantineFilter{Sender: key("b")}, []string{"b2 0", "b1 0"}},
		} {
			var got []string
			tt.filter.Limit = 100
			for _, q := range list(tt.filter) {
				id := q.Kind
				if q.Item != nil {
					id = q.Item.ID
				}
				got = append(got, fmt.Sprint(id, " ", q.Count))
			}
			testkit.EqualSlices(t, name+", "+tt.name, got, tt.want)
		}
		for limit := 1; limit <= 4; limit++ {
			counts := map[string]int64{}
			for _, q := range list(admin.QuarantineFilter{Paging: admin.Paging{Limit: limit}, Kind: admin.QuarantineHeld, BySender: true}) {
				counts[q.Item.Sender.Name] += q.Count
			}
			testkit.EqualPrinted(t, fmt.Sprintf("%s, the sums of pages of %d", name, limit), counts, map[string]int64{"a": 3, "b": 2, "c": 1})
		}
	}
}
