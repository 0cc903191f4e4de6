package api

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// The routes that concern restores and uploads.
var (
	planRestore    = writeRoute("PlanRestore", "/v1/restore/dry-run", admin.APIWriter.PlanRestore).withRemoteCheck(refuseUnlistedBackup)
	confirmRestore = writeRoute("ConfirmRestore", "/v1/restore/confirm", admin.APIWriter.ConfirmRestore)
	cancelRestore  = writeRoute("CancelRestore", "/v1/restore/cancel", admin.APIWriter.CancelRestore)

	restoreState = readRoute("RestoreState", "/v1/restore", func(s admin.APIReader, ctx context.Context, q restoreQuery) (admin.RestoreState, error) {
		return s.RestoreState(ctx, q.ID)
	})
)

func (c *Client) RestoreState(ctx context.Context, id string) (admin.RestoreState, error) {
	return c.invoke(ctx, restoreState, restoreQuery{id})
}

func (c *Client) PlanRestore(ctx context.Context, a admin.RestoreAction) (admin.RestoreState, error) {
	return c.invoke(ctx, planRestore, a)
}

func (c *Client) ConfirmRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return c.invoke(ctx, confirmRestore, a)
}

func (c *Client) CancelRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return c.invoke(ctx, cancelRestore, a)
}

// beginUpload is followed by requests to uploadPartPath. Its limit fits a manifest in base64.
var beginUpload = writeRoute("BeginUpload", "/v1/uploads", admin.APIWriter.BeginUpload).withBodyLimit(2 * admin.MaxUploadManifest).withoutTimeout()

func refuseUnlistedBackup(a admin.RestoreAction) error {
	if a.File != "" || a.CopyOf != "" {
		return fmt.Errorf("%w: a remote caller may restore only an upload, or a backup that agentmbx relay backups lists", errkind.ErrRefused)
	}
	return nil
}
