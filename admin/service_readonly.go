package admin

import (
	"context"
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
)

// ReadOnly returns an API that passes reads to s and refuses every change, including
// dry runs, with ErrRefused.
func ReadOnly(s APIReader) API { return readOnly{s} }

// readOnly holds only the reads, so it cannot forward a write, and a new write does not
// compile without its refusal.
type readOnly struct{ APIReader }

func refuseWrite(what string) error {
	return fmt.Errorf("%w: read-only access may not %s", ErrRefused, what)
}

func (r readOnly) Status(ctx context.Context) (Status, error) {
	s, err := r.APIReader.Status(ctx)
	s.ReadOnly = err == nil
	return s, err
}

func (r readOnly) Overview(ctx context.Context) (Overview, error) {
	o, err := r.APIReader.Overview(ctx)
	o.ReadOnly = err == nil
	return o, err
}

func (readOnly) RotateEpoch(context.Context, Action) (string, error) {
	return "", refuseWrite("rotate the epoch")
}

func (readOnly) PlanEpoch(context.Context, Action) (Plan, error) {
	return Plan{}, refuseWrite("rotate the epoch")
}

func (readOnly) Reload(context.Context, Action) (ReloadResult, error) {
	return ReloadResult{}, refuseWrite("reload the configuration")
}

func (readOnly) PlanReload(context.Context, Action) (ReloadResult, error) {
	return ReloadResult{}, refuseWrite("reload the configuration")
}

func (readOnly) SetMaintenance(context.Context, MaintenanceAction) (MaintenanceResult, error) {
	return MaintenanceResult{}, refuseWrite("change maintenance mode")
}

func (readOnly) SetMove(context.Context, MoveAction) (MoveResult, error) {
	return MoveResult{}, refuseWrite("announce a move")
}

func (readOnly) Acknowledge(context.Context, AcknowledgeAction) (AcknowledgeResult, error) {
	return AcknowledgeResult{}, refuseWrite("acknowledge a condition")
}

func (readOnly) Diagnostics(context.Context, Action) (Diagnostics, error) {
	return Diagnostics{}, refuseWrite("read the settings")
}

func (readOnly) Hold(context.Context, ItemAction) (ItemResult, error) {
	return ItemResult{}, refuseWrite("hold items")
}

func (readOnly) Release(context.Context, ItemAction) (ItemResult, error) {
	return ItemResult{}, refuseWrite("release items")
}

func (readOnly) Discard(context.Context, ItemAction) (ItemResult, error) {
	return ItemResult{}, refuseWrite("discard items")
}

func (readOnly) Dismiss(context.Context, DismissAction) (DismissResult, error) {
	return DismissResult{}, refuseWrite("dismiss refused pushes")
}

func (readOnly) ChangeMailBatch(context.Context, MailBatchAction) (relay.MailBatch, error) {
	return relay.MailBatch{}, refuseWrite("change queued mail")
}

func (readOnly) SetQuota(context.Context, SetQuotaAction) (QuotaResult, error) {
	return QuotaResult{}, refuseWrite("change a quota")
}

func (readOnly) UnsetQuota(context.Context, QuotaAction) (QuotaResult, error) {
	return QuotaResult{}, refuseWrite("change a quota")
}

func (readOnly) Approve(context.Context, ApprovalAction) (ApprovalResult, error) {
	return ApprovalResult{}, refuseWrite("approve a host")
}

func (readOnly) Reject(context.Context, ApprovalAction) (ApprovalResult, error) {
	return ApprovalResult{}, refuseWrite("reject a host")
}

func (readOnly) CreateInvite(context.Context, CreateInviteAction) (InviteResult, error) {
	return InviteResult{}, refuseWrite("create an invite")
}

func (readOnly) RevokeInvite(context.Context, RevokeInviteAction) (InviteResult, error) {
	return InviteResult{}, refuseWrite("revoke an invite")
}

func (readOnly) Revoke(context.Context, HostAction) (HostResult, error) {
	return HostResult{}, refuseWrite("revoke a host")
}

func (readOnly) RevokeStolen(context.Context, HostAction) (StolenResult, error) {
	return StolenResult{}, refuseWrite("revoke a host")
}

func (readOnly) Forget(context.Context, ForgetAction) (HostsResult, error) {
	return HostsResult{}, refuseWrite("forget a host")
}

func (readOnly) Block(context.Context, BlockAction) (HostResult, error) {
	return HostResult{}, refuseWrite("block a host")
}

func (readOnly) Deny(context.Context, DenyAction) (DenyResult, error) {
	return DenyResult{}, refuseWrite("add a denial")
}

func (readOnly) Unblock(context.Context, UnblockAction) (Denial, error) {
	return Denial{}, refuseWrite("unblock a host")
}

func (readOnly) BlockAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("block an account")
}

func (readOnly) UnblockAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("unblock an account")
}

func (readOnly) PurgeAccount(context.Context, AccountAction) (AccountResult, error) {
	return AccountResult{}, refuseWrite("purge an account")
}

func (readOnly) CreateToken(context.Context, CreateTokenAction) (TokenResult, error) {
	return TokenResult{}, refuseWrite("create a token")
}

func (readOnly) RevokeToken(context.Context, RevokeTokenAction) (TokenResult, error) {
	return TokenResult{}, refuseWrite("revoke a token")
}

func (readOnly) ResolveDelivery(context.Context, DeliveryAction) (DeliveryResult, error) {
	return DeliveryResult{}, refuseWrite("resolve a delivery")
}

func (readOnly) TestChannel(context.Context, ChannelAction) (DeliveryResult, error) {
	return DeliveryResult{}, refuseWrite("test a channel")
}

func (readOnly) ResolveEvidence(context.Context, EvidenceAction) (EvidenceResult, error) {
	return EvidenceResult{}, refuseWrite("resolve evidence")
}

func (readOnly) RebuildEvidence(context.Context, RebuildAction) (RebuildResult, error) {
	return RebuildResult{}, refuseWrite("rebuild evidence")
}

func (readOnly) StartJob(context.Context, jobs.Request) (jobs.Run, error) {
	return jobs.Run{}, refuseWrite("start a job")
}

func (readOnly) PlanJob(context.Context, jobs.Request) (Plan, error) {
	return Plan{}, refuseWrite("start a job")
}

func (readOnly) PruneBackups(context.Context, bool, Action) ([]backup.Decision, error) {
	return nil, refuseWrite("prune backups")
}

func (readOnly) RemoveBackups(context.Context, RemoveBackupsAction) ([]backup.Decision, error) {
	return nil, refuseWrite("remove backups")
}

func (readOnly) PruneReplaced(context.Context, PruneReplacedAction) ([]backup.Decision, error) {
	return nil, refuseWrite("remove replaced stores")
}

func (readOnly) DownloadBackup(context.Context, DownloadAction, io.Writer) error {
	return refuseWrite("download a backup")
}

func (readOnly) BeginUpload(context.Context, UploadAction) (Upload, error) {
	return Upload{}, refuseWrite("upload a backup")
}

func (readOnly) WriteUpload(context.Context, UploadPart, io.Reader) (Upload, error) {
	return Upload{}, refuseWrite("upload a backup")
}

func (readOnly) PlanRestore(context.Context, RestoreAction) (RestoreState, error) {
	return RestoreState{}, refuseWrite("restore the relay")
}

func (readOnly) ConfirmRestore(context.Context, RestoreDecision) (RestoreState, error) {
	return RestoreState{}, refuseWrite("restore the relay")
}

func (readOnly) CancelRestore(context.Context, RestoreDecision) (RestoreState, error) {
	return RestoreState{}, refuseWrite("cancel a restore")
}
