package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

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
