package api

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file implements admin.API for Client, in the order of routes.go. Package admin
// documents the calls.

func (c *Client) Status(ctx context.Context) (admin.Status, error) {
	return invoke(ctx, c, status, noArgs{})
}

func (c *Client) Overview(ctx context.Context) (admin.Overview, error) {
	return invoke(ctx, c, overview, noArgs{})
}

func (c *Client) Conditions(ctx context.Context) ([]admin.Condition, error) {
	return invoke(ctx, c, conditions, noArgs{})
}

func (c *Client) Acknowledge(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return invoke(ctx, c, acknowledge, a)
}

func (c *Client) Stats(ctx context.Context, f admin.StatsFilter) (relay.StatsReport, error) {
	return invoke(ctx, c, stats, f)
}

func (c *Client) Replicas(ctx context.Context) ([]admin.Replica, error) {
	return invoke(ctx, c, replicas, noArgs{})
}

func (c *Client) Log(ctx context.Context, f admin.LogFilter) ([]admin.LogEntry, error) {
	return invoke(ctx, c, log, f)
}

func (c *Client) Diagnostics(ctx context.Context, a admin.Action) (admin.Diagnostics, error) {
	return invoke(ctx, c, diagnostics, a)
}

func (c *Client) SetMaintenance(ctx context.Context, a admin.MaintenanceAction) (admin.MaintenanceResult, error) {
	return invoke(ctx, c, setMaintenance, a)
}

func (c *Client) SetMove(ctx context.Context, a admin.MoveAction) (admin.MoveResult, error) {
	return invoke(ctx, c, setMove, a)
}

func (c *Client) Reload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return invoke(ctx, c, reload, a)
}

func (c *Client) PlanReload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return invoke(ctx, c, planReload, a)
}

func (c *Client) PlanEpoch(ctx context.Context, a admin.Action) (admin.Plan, error) {
	return invoke(ctx, c, planEpoch, a)
}

func (c *Client) RotateEpoch(ctx context.Context, a admin.Action) (string, error) {
	e, err := invoke(ctx, c, rotateEpoch, a)
	return e.Epoch, err
}

func (c *Client) Queues(ctx context.Context, f admin.QueueFilter) (admin.Page[admin.Queue], error) {
	return invoke(ctx, c, queues, f)
}

func (c *Client) Shares(ctx context.Context, f admin.ShareFilter) (admin.Page[admin.Share], error) {
	return invoke(ctx, c, shares, f)
}

func (c *Client) Items(ctx context.Context, f admin.ItemFilter) (admin.Page[admin.Item], error) {
	return invoke(ctx, c, items, f)
}

func (c *Client) Item(ctx context.Context, ref relay.ItemRef) (admin.Item, error) {
	return invoke(ctx, c, item, ref)
}

func (c *Client) Quarantine(ctx context.Context, f admin.QuarantineFilter) (admin.Page[admin.Quarantined], error) {
	return invoke(ctx, c, quarantine, f)
}

func (c *Client) Hold(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return invoke(ctx, c, hold, a)
}

func (c *Client) Release(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return invoke(ctx, c, release, a)
}

func (c *Client) Discard(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return invoke(ctx, c, discard, a)
}

func (c *Client) Dismiss(ctx context.Context, a admin.DismissAction) (admin.DismissResult, error) {
	return invoke(ctx, c, dismiss, a)
}

func (c *Client) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	return invoke(ctx, c, changeMailBatch, a)
}

func (c *Client) Rejections(ctx context.Context, f admin.RejectionFilter) (admin.Page[admin.Rejection], error) {
	return invoke(ctx, c, rejections, f)
}

func (c *Client) Trace(ctx context.Context, q admin.TraceQuery) (admin.Trace, error) {
	return invoke(ctx, c, traceRoute, q)
}

func (c *Client) Messages(ctx context.Context, f admin.MessageFilter) (admin.Page[admin.TracedItem], error) {
	return invoke(ctx, c, messages, f)
}

func (c *Client) Quotas(ctx context.Context, s relay.QuotaSubject) (admin.Quotas, error) {
	return invoke(ctx, c, quotas, s)
}

func (c *Client) SetQuota(ctx context.Context, a admin.SetQuotaAction) (admin.QuotaResult, error) {
	return invoke(ctx, c, setQuota, a)
}

func (c *Client) UnsetQuota(ctx context.Context, a admin.QuotaAction) (admin.QuotaResult, error) {
	return invoke(ctx, c, unsetQuota, a)
}

func (c *Client) Enrolments(ctx context.Context, f admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	return invoke(ctx, c, enrolments, f)
}

func (c *Client) SenderLists(ctx context.Context, p admin.Paging) (admin.Page[admin.SenderList], error) {
	return invoke(ctx, c, senderLists, p)
}

func (c *Client) Enrolment(ctx context.Context, key wire.PublicKey) (admin.Enrolment, error) {
	return invoke(ctx, c, enrolment, keyQuery{key})
}

func (c *Client) Resolve(ctx context.Context, text string) ([]admin.Enrolment, error) {
	return invoke(ctx, c, resolve, textQuery{text})
}

func (c *Client) SenderList(ctx context.Context, key wire.PublicKey) (admin.SenderList, error) {
	return invoke(ctx, c, senderList, keyQuery{key})
}

func (c *Client) JoinRequests(ctx context.Context, f admin.JoinFilter) (admin.Page[relay.JoinRequest], error) {
	return invoke(ctx, c, joinRequests, f)
}

func (c *Client) Approve(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return invoke(ctx, c, approve, a)
}

func (c *Client) Reject(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return invoke(ctx, c, reject, a)
}

func (c *Client) Invites(ctx context.Context, p admin.Paging) (admin.Page[relay.Invite], error) {
	return invoke(ctx, c, invites, p)
}

func (c *Client) CreateInvite(ctx context.Context, a admin.CreateInviteAction) (admin.InviteResult, error) {
	return invoke(ctx, c, createInvite, a)
}

func (c *Client) RevokeInvite(ctx context.Context, a admin.RevokeInviteAction) (admin.InviteResult, error) {
	return invoke(ctx, c, revokeInvite, a)
}

func (c *Client) Revoke(ctx context.Context, a admin.HostAction) (admin.HostResult, error) {
	return invoke(ctx, c, revoke, a)
}

func (c *Client) RevokeStolen(ctx context.Context, a admin.HostAction) (admin.StolenResult, error) {
	return invoke(ctx, c, revokeStolen, a)
}

func (c *Client) Forget(ctx context.Context, a admin.ForgetAction) (admin.HostsResult, error) {
	return invoke(ctx, c, forget, a)
}

func (c *Client) Denials(ctx context.Context, f admin.DenialFilter) (admin.Page[admin.Denial], error) {
	return invoke(ctx, c, denials, f)
}

func (c *Client) Block(ctx context.Context, a admin.BlockAction) (admin.HostResult, error) {
	return invoke(ctx, c, block, a)
}

func (c *Client) Deny(ctx context.Context, a admin.DenyAction) (admin.DenyResult, error) {
	return invoke(ctx, c, deny, a)
}

func (c *Client) Unblock(ctx context.Context, a admin.UnblockAction) (admin.Denial, error) {
	return invoke(ctx, c, unblock, a)
}

func (c *Client) Accounts(ctx context.Context, f admin.AccountFilter) (admin.Page[admin.Account], error) {
	return invoke(ctx, c, accounts, f)
}

func (c *Client) BlockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return invoke(ctx, c, blockAccount, a)
}

func (c *Client) UnblockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return invoke(ctx, c, unblockAccount, a)
}

func (c *Client) PurgeAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return invoke(ctx, c, purgeAccount, a)
}

func (c *Client) Account(ctx context.Context, name string) (admin.Account, error) {
	return invoke(ctx, c, account, accountQuery{name})
}

func (c *Client) Tokens(ctx context.Context, p admin.Paging) (admin.Page[relay.AdminToken], error) {
	return invoke(ctx, c, listTokens, p)
}

func (c *Client) CreateToken(ctx context.Context, a admin.CreateTokenAction) (admin.TokenResult, error) {
	return invoke(ctx, c, createToken, a)
}

// RevokeToken omits KeepDescendants for a relay that refuses the field, but does what it asks anyway.
func (c *Client) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	r, err := invoke(ctx, c, revokeToken, a)
	isRenewal := a.KeepDescendants && !a.Stolen
	if isRenewal && errors.Is(err, admin.ErrBadRequest) && c.alwaysKeepsDescendants(ctx) {
		a.KeepDescendants = false
		return invoke(ctx, c, revokeToken, a)
	}
	return r, err
}

func (c *Client) Deliveries(ctx context.Context, f admin.DeliveryFilter) (admin.Page[admin.Delivery], error) {
	return invoke(ctx, c, deliveries, f)
}

func (c *Client) ResolveDelivery(ctx context.Context, a admin.DeliveryAction) (admin.DeliveryResult, error) {
	return invoke(ctx, c, resolveDelivery, a)
}

func (c *Client) TestChannel(ctx context.Context, a admin.ChannelAction) (admin.DeliveryResult, error) {
	return invoke(ctx, c, testChannel, a)
}

func (c *Client) Delivery(ctx context.Context, id string) (admin.Delivery, error) {
	return invoke(ctx, c, deliveryByID, deliveryQuery{id})
}

func (c *Client) Evidence(ctx context.Context, p admin.Paging) (admin.Page[evidence.Row], error) {
	return invoke(ctx, c, poisonEvidence, p)
}

func (c *Client) ResolveEvidence(ctx context.Context, a admin.EvidenceAction) (admin.EvidenceResult, error) {
	return invoke(ctx, c, resolveEvidence, a)
}

func (c *Client) RebuildEvidence(ctx context.Context, a admin.RebuildAction) (admin.RebuildResult, error) {
	return invoke(ctx, c, rebuildEvidence, a)
}

func (c *Client) Jobs(ctx context.Context) ([]jobs.State, error) {
	return invoke(ctx, c, jobStates, noArgs{})
}

func (c *Client) Runs(ctx context.Context, f admin.RunFilter) ([]jobs.Run, error) {
	return invoke(ctx, c, runs, f)
}

func (c *Client) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	return invoke(ctx, c, startJob, q)
}

func (c *Client) PlanJob(ctx context.Context, q jobs.Request) (admin.Plan, error) {
	return invoke(ctx, c, planJob, q)
}

func (c *Client) Run(ctx context.Context, id int64) (jobs.Run, error) {
	return invoke(ctx, c, run, runQuery{id})
}

func (c *Client) Backups(ctx context.Context) ([]backup.Entry, error) {
	return invoke(ctx, c, backups, noArgs{})
}

func (c *Client) PruneBackups(ctx context.Context, dryRun bool, a admin.Action) ([]backup.Decision, error) {
	return invoke(ctx, c, pruneBackups, pruneRequest{a, dryRun})
}

func (c *Client) RemoveBackups(ctx context.Context, a admin.RemoveBackupsAction) ([]backup.Decision, error) {
	return invoke(ctx, c, removeBackups, a)
}

func (c *Client) ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error) {
	return invoke(ctx, c, replacedStores, noArgs{})
}

func (c *Client) PruneReplaced(ctx context.Context, a admin.PruneReplacedAction) ([]backup.Decision, error) {
	return invoke(ctx, c, pruneReplaced, a)
}

func (c *Client) PlanRestore(ctx context.Context, a admin.RestoreAction) (admin.RestoreState, error) {
	return invoke(ctx, c, planRestore, a)
}

func (c *Client) ConfirmRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return invoke(ctx, c, confirmRestore, a)
}

func (c *Client) CancelRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return invoke(ctx, c, cancelRestore, a)
}

func (c *Client) RestoreState(ctx context.Context, id string) (admin.RestoreState, error) {
	return invoke(ctx, c, restoreState, restoreQuery{id})
}
