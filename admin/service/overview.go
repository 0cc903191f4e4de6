package service

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// topQueues is how many queues an overview lists for each sort order.
const topQueues = 8

// Overview implements [admin.API]. Its cost does not depend on the size of the store.
func (l *Local) Overview(ctx context.Context) (o admin.Overview, err error) {
	if o.Status, err = l.Status(ctx); err != nil {
		return o, err
	}
	refused, err := l.o.Relay.Refusals(ctx)
	if err != nil {
		return o, err
	}
	o.Refused = len(refused)
	rejections, err := l.o.Relay.Rejections(ctx)
	if err != nil {
		return o, err
	}
	for _, x := range rejections { // newest first
		o.Rejected = admin.RejectionSummary{Count: o.Rejected.Count + x.Count, LastAt: rejections[0].LastAt}
	}
	err = l.view(ctx, func(snap *snapshot) error {
		for _, top := range []struct {
			list *[]admin.Queue
			by   store.QueueOrder
		}{{&o.Deepest, store.ByDepth}, {&o.Longest, store.ByOldest}} {
			p := newPager[admin.Queue](ctx, admin.Paging{Limit: topQueues})
			if err := snap.listQueues(p, admin.QueueFilter{Sort: top.by}, cursor{}); err != nil {
				return err
			}
			*top.list = p.page.Items
		}
		if o.Activity, err = l.o.Relay.TotalActivity(snap.Reader); err != nil {
			return err
		}
		if o.Away, err = snap.listAway(); err != nil {
			return err
		}
		o.Drill, err = snap.lastDrill()
		return err
	})
	return o, err
}

// lastDrill returns the report of the last drill, or nil if it is missing or unreadable.
func (snap *snapshot) lastDrill() (*drill.Receipt, error) {
	entries, err := snap.Log("drill", 0, 1)
	if err != nil || len(entries) == 0 {
		return nil, err
	}
	var r drill.Receipt
	if json.Unmarshal(entries[0].Receipt, &r) != nil {
		return nil, nil
	}
	return &r, nil
}

// Stats implements [admin.API].
func (l *Local) Stats(ctx context.Context, f admin.StatsFilter) (relay.StatsReport, error) {
	if f.Since.IsZero() {
		f.Since = l.now().Add(-cmp.Or(clampedSeconds(f.LastSeconds), 24*time.Hour))
	}
	report, err := l.o.Relay.Stats(ctx, f.Since, clampedSeconds(f.StepSeconds))
	return report, translateError(err)
}

// clampedSeconds converts n without overflowing.
func clampedSeconds(n int64) time.Duration {
	return time.Duration(max(-1<<32, min(n, 1<<32))) * time.Second
}
