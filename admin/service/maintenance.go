package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

// SetMaintenance implements [admin.API].
func (l *Local) SetMaintenance(ctx context.Context, a admin.MaintenanceAction) (admin.MaintenanceResult, error) {
	if err := a.Validate(a.On); err != nil {
		return admin.MaintenanceResult{}, err
	}
	m, changed, err := l.o.Relay.SetMaintenance(ctx, a.On, a.ForRelay(a.DryRun))
	if err != nil {
		return admin.MaintenanceResult{}, translateError(err)
	}
	return admin.MaintenanceResult{Maintenance: m, Changed: changed, DryRun: a.DryRun}, nil
}
