package admin

import "context"

// RotateEpoch implements [API].
func (l *Local) RotateEpoch(ctx context.Context, a Action) (string, error) {
	if err := a.validate(reasonOptional); err != nil {
		return "", err
	}
	return l.o.Relay.RotateEpoch(ctx, a.Actor, a.Reason)
}

// PlanEpoch implements [API].
func (l *Local) PlanEpoch(ctx context.Context, a Action) (Plan, error) {
	if err := a.validate(reasonOptional); err != nil {
		return Plan{}, err
	}
	epoch, err := l.o.Relay.PlanEpoch(ctx, a.Actor, a.Reason)
	return Plan{true, "replace the epoch " + epoch + ", so that hosts resend unconfirmed mail and pull from the start"}, err
}
