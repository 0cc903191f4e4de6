package service

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
)

// conditionsTimeout is how long Conditions waits for the store.
const conditionsTimeout = 3 * time.Second

// Conditions implements [admin.API].
func (l *Local) Conditions(ctx context.Context) ([]admin.Condition, error) {
	status, err := l.statusCall.Share(ctx, l.log, conditionsTimeout, l.Status)
	if err == nil {
		return append([]admin.Condition{}, status.Conditions...), nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	list := l.KnownConditions()
	if !l.monitor.Has(health.StoreFailing) && !l.monitor.Has(health.StatusUnreadable) {
		c := health.StatusUnreadable.Because("", err.Error())
		c.Since = l.now()
		list = append(list, l.exportCondition(c))
	}
	return list, nil
}

// KnownConditions returns this process's conditions as of its last check. It never blocks.
func (l *Local) KnownConditions() []admin.Condition { return l.exportConditions(l.monitor.Active()) }

func (l *Local) exportConditions(list []health.Condition) (exported []admin.Condition) {
	for _, c := range list {
		exported = append(exported, l.exportCondition(c))
	}
	return exported
}

func (l *Local) exportCondition(c health.Condition) admin.Condition {
	e := admin.NewCondition(c)
	if l.o.Store.IsShared() && !c.Shared {
		e.Replica = l.o.ReplicaName
	}
	return e
}
