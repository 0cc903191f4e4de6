package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
)

// MaintenanceAction turns maintenance mode on or off.
type MaintenanceAction struct {
	Action
	On     bool `json:"on"`
	DryRun bool `json:"dry_run,omitempty"`
}

// MaintenanceResult is the state after a MaintenanceAction.
type MaintenanceResult struct {
	Maintenance *relay.Maintenance `json:"maintenance"` // nil if it is off
	Changed     bool               `json:"changed"`
	DryRun      bool               `json:"dry_run,omitempty"`
}

// SetMaintenance implements [API].
func (l *Local) SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error) {
	if err := a.validate(a.On); err != nil {
		return MaintenanceResult{}, err
	}
	m, changed, err := l.o.Relay.SetMaintenance(ctx, a.On, a.toRelayAction(a.DryRun))
	if err != nil {
		return MaintenanceResult{}, translateError(err)
	}
	return MaintenanceResult{m, changed, a.DryRun}, nil
}
