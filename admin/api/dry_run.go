package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
)

var (
	planEpoch  = newRoute("PlanEpoch", "/v1/rotate-epoch/dry-run", admin.Planner.PlanEpoch)
	planJob    = newRoute("PlanJob", "/v1/runs/dry-run", admin.Planner.PlanJob)
	planReload = newRoute("PlanReload", "/v1/config/reload/dry-run", admin.Planner.PlanReload)
)

// PlanEpoch implements [admin.Planner].
func (c *Client) PlanEpoch(ctx context.Context, a admin.Action) (admin.Plan, error) {
	return invoke(ctx, c, planEpoch, a)
}

// PlanJob implements [admin.Planner].
func (c *Client) PlanJob(ctx context.Context, q jobs.Request) (admin.Plan, error) {
	return invoke(ctx, c, planJob, q)
}

// PlanReload implements [admin.Planner].
func (c *Client) PlanReload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return invoke(ctx, c, planReload, a)
}
