package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// QueueStop is like [View.StopTasks], but only stores the requests, and returns no outcomes. A daemon
// or [Host.Leave] sends them.
func (v View) QueueStop(ctx context.Context, ids []string) error {
	defer v.host.requestTick()
	return v.host.db.Write(ctx, func(t *tx) error {
		plan, err := v.beginStop(t, ids)
		if err != nil {
			return err
		}
		for _, q := range plan.queries {
			q.request.ID = wire.NewID(v.host.now())
			stored := hostdb.NewQuery(t, q.peer, q.request.ID, stopRequestLife)
			stored.Unattended = true
			if stored.Body, err = wire.Marshal(q.request); err != nil {
				return err
			}
			if err := stored.Save(t); err != nil {
				return err
			}
		}
		return nil
	})
}
