package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// MaintenanceSetter is implemented by a Service that has a maintenance mode.
// Status reports whether it is on.
type MaintenanceSetter interface {
	// SetMaintenance turns maintenance mode on, which requires a reason, or off.
	SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error)
}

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

// SetMaintenance implements MaintenanceSetter.
func (l *Local) SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error) {
	check := a.check
	if a.On {
		check = a.checkWhy
	}
	if err := check(); err != nil {
		return MaintenanceResult{}, err
	}
	m, changed, err := l.o.Relay.SetMaintenance(ctx, a.On, a.forRelay(a.DryRun))
	if err != nil {
		return MaintenanceResult{}, actionError(err)
	}
	return MaintenanceResult{m, changed, a.DryRun}, nil
}

// maintenanceTrouble reports maintenance mode that may have been left on by mistake.
func maintenanceTrouble(v store.Reader, now time.Time) (trouble, error) {
	t := trouble{kind: alertMaintenance}
	m, err := relay.ReadMaintenance(v)
	if m != nil && now.Sub(m.Since) >= time.Hour {
		t.text = "maintenance mode has refused new mail for over an hour; to end it, run: agentmbx relay admin maintenance off"
	}
	return t, err
}
