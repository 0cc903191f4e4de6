package api

import (
	"cmp"
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
)

// The routes that concern backups.
var (
	backups        = readRoute("Backups", "/v1/backups", withoutArgs(listBackups))
	pruneOldKeys   = writeRoute("PruneOldKeys", "/v1/backups/old-keys/prune", admin.APIWriter.PruneOldKeys).withoutTimeout()
	replacedStores = readRoute("ReplacedStores", "/v1/backups/replaced", withoutArgs(admin.APIReader.ReplacedStores))
	removeBackups  = writeRoute("RemoveBackups", "/v1/backups/remove", admin.APIWriter.RemoveBackups).withoutTimeout()
	pruneReplaced  = writeRoute("PruneReplaced", "/v1/backups/replaced/prune", admin.APIWriter.PruneReplaced).withoutTimeout()

	pruneBackups = writeRoute("PruneBackups", "/v1/backups/prune", func(s admin.APIWriter, ctx context.Context, q pruneRequest) ([]backup.Decision, error) {
		return s.PruneBackups(ctx, q.DryRun, q.Action)
	}).withoutTimeout()
)

// listedBackup is a backup.Entry in a response. Clients before 0.13.0 ignore FormerKey, and would take
// a verified backup from before a rekey for the latest. So they see it as not theirs, and Own has its state.
type listedBackup struct {
	backup.Entry
	Own *ownState `json:"as_own,omitempty"`
}

type ownState struct {
	Verified bool   `json:"verified"`
	Problem  string `json:"problem,omitempty"`
}

func listBackups(s admin.APIReader, ctx context.Context) (listed []listedBackup, err error) {
	list, err := s.Backups(ctx)
	for _, e := range list {
		b := listedBackup{Entry: e}
		if e.FormerKey && e.Ours {
			b.Own = &ownState{e.Verified, e.Problem}
			b.Ours, b.Verified, b.Problem = false, false, cmp.Or(e.Problem, "it is from before a rekey: upgrade this client to use it")
		}
		listed = append(listed, b)
	}
	return listed, err
}

func (c *Client) Backups(ctx context.Context) (list []backup.Entry, err error) {
	listed, err := c.invoke(ctx, backups, noArgs{})
	for _, b := range listed {
		if b.Own != nil {
			b.Ours, b.Verified, b.Problem = true, b.Own.Verified, b.Own.Problem
		}
		list = append(list, b.Entry)
	}
	return list, err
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

func (c *Client) PruneOldKeys(ctx context.Context, a admin.PruneOldKeysAction) (admin.OldKeysResult, error) {
	return c.invoke(ctx, pruneOldKeys, a)
}
