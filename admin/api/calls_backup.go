package api

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
)

// The routes that concern backups.
var (
	backups        = readRoute("Backups", "/v1/backups", withoutArgs(admin.APIReader.Backups))
	replacedStores = readRoute("ReplacedStores", "/v1/backups/replaced", withoutArgs(admin.APIReader.ReplacedStores))
	removeBackups  = writeRoute("RemoveBackups", "/v1/backups/remove", admin.APIWriter.RemoveBackups).withoutTimeout()
	pruneReplaced  = writeRoute("PruneReplaced", "/v1/backups/replaced/prune", admin.APIWriter.PruneReplaced).withoutTimeout()

	pruneBackups = writeRoute("PruneBackups", "/v1/backups/prune", func(s admin.APIWriter, ctx context.Context, q pruneRequest) ([]backup.Decision, error) {
		return s.PruneBackups(ctx, q.DryRun, q.Action)
	}).withoutTimeout()
)

func (c *Client) Backups(ctx context.Context) ([]backup.Entry, error) {
	return c.invoke(ctx, backups, noArgs{})
}

func (c *Client) ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error) {
	return c.invoke(ctx, replacedStores, noArgs{})
}

func (c *Client) PruneBackups(ctx context.Context, dryRun bool, a admin.Action) ([]backup.Decision, error) {
	return c.invoke(ctx, pruneBackups, pruneRequest{a, dryRun})
}

func (c *Client) RemoveBackups(ctx context.Context, a admin.RemoveBackupsAction) ([]backup.Decision, error) {
	return c.invoke(ctx, removeBackups, a)
}

func (c *Client) PruneReplaced(ctx context.Context, a admin.PruneReplacedAction) ([]backup.Decision, error) {
	return c.invoke(ctx, pruneReplaced, a)
}
