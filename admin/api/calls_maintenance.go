package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

// The routes that concern the relay as a whole.
var (
	setMaintenance = writeRoute("SetMaintenance", "/v1/maintenance", admin.APIWriter.SetMaintenance)
	setMove        = writeRoute("SetMove", "/v1/move", admin.APIWriter.SetMove)
	reload         = writeRoute("Reload", "/v1/config/reload", admin.APIWriter.Reload)
	planReload     = writeRoute("PlanReload", "/v1/config/reload/dry-run", admin.APIWriter.PlanReload)
	planEpoch      = writeRoute("PlanEpoch", "/v1/rotate-epoch/dry-run", admin.APIWriter.PlanEpoch)

	rotateEpoch = writeRoute("RotateEpoch", "/v1/rotate-epoch", func(s admin.APIWriter, ctx context.Context, a admin.Action) (epochResponse, error) {
		epoch, err := s.RotateEpoch(ctx, a)
		return epochResponse{epoch}, err
	})
)

func (c *Client) SetMaintenance(ctx context.Context, a admin.MaintenanceAction) (admin.MaintenanceResult, error) {
	return c.invoke(ctx, setMaintenance, a)
}

func (c *Client) SetMove(ctx context.Context, a admin.MoveAction) (admin.MoveResult, error) {
	return c.invoke(ctx, setMove, a)
}

func (c *Client) Reload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return c.invoke(ctx, reload, a)
}

func (c *Client) PlanReload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return c.invoke(ctx, planReload, a)
}

func (c *Client) RotateEpoch(ctx context.Context, a admin.Action) (string, error) {
	e, err := c.invoke(ctx, rotateEpoch, a)
	return e.Epoch, err
}

func (c *Client) PlanEpoch(ctx context.Context, a admin.Action) (admin.Plan, error) {
	return c.invoke(ctx, planEpoch, a)
}
