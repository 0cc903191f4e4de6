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

// RotateEpoch implements [admin.API].
func (l *Local) RotateEpoch(ctx context.Context, a admin.Action) (string, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return "", err
	}
	return l.o.Relay.RotateEpoch(ctx, a.Actor, a.Reason)
}

// PlanEpoch implements [admin.API].
func (l *Local) PlanEpoch(ctx context.Context, a admin.Action) (admin.Plan, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.Plan{}, err
	}
	epoch, err := l.o.Relay.PlanEpoch(ctx, a.Actor, a.Reason)
	return admin.Plan{DryRun: true, Effect: "replace the epoch " + epoch + ", so that hosts resend unconfirmed mail and pull from the start"}, err
}
