package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
)

// The routes that concern jobs.
var (
	jobStates = readRoute("Jobs", "/v1/jobs", withoutArgs(admin.APIReader.Jobs))
	runs      = readRoute("Runs", "/v1/runs", admin.APIReader.Runs)
	startJob  = writeRoute("StartJob", "/v1/runs", admin.APIWriter.StartJob)
	planJob   = writeRoute("PlanJob", "/v1/runs/dry-run", admin.APIWriter.PlanJob)

	run = readRoute("Run", "/v1/run", func(s admin.APIReader, ctx context.Context, q runQuery) (jobs.Run, error) {
		return s.Run(ctx, q.ID)
	})
)

func (c *Client) Jobs(ctx context.Context) ([]jobs.State, error) {
	return c.invoke(ctx, jobStates, noArgs{})
}

func (c *Client) Runs(ctx context.Context, f admin.RunFilter) ([]jobs.Run, error) {
	return c.invoke(ctx, runs, f)
}

func (c *Client) Run(ctx context.Context, id int64) (jobs.Run, error) {
	return c.invoke(ctx, run, runQuery{id})
}

func (c *Client) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	return c.invoke(ctx, startJob, q)
}

func (c *Client) PlanJob(ctx context.Context, q jobs.Request) (admin.Plan, error) {
	return c.invoke(ctx, planJob, q)
}
