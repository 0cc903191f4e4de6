package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

var setMaintenance = optionalWrite("SetMaintenance", "/v1/maintenance",
	func(a *admin.MaintenanceAction) *string { return &a.Actor }, admin.MaintenanceSetter.SetMaintenance)

// SetMaintenance implements admin.MaintenanceSetter.
func (c *Client) SetMaintenance(ctx context.Context, a admin.MaintenanceAction) (admin.MaintenanceResult, error) {
	return ask(ctx, c, setMaintenance, a)
}
