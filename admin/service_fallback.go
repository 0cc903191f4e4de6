package admin

import (
	"context"
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
)

// This file adapts a Service that is not an API: one from another program, or from ReadOnly.
// It is the only code that asks whether a Service has an optional interface.

var errUnsupported = fmt.Errorf("%w: this relay does not support the operation", ErrRefused)

// adapted is the API of such a Service.
type adapted struct {
	APIReader
	writeFallback
}

// withoutAdapter undoes AsAPI.
func withoutAdapter(s ServiceWriter) ServiceWriter {
	if a, ok := s.(adapted); ok {
		return a.ServiceWriter
	}
	return s
}

func asAPIReader(s ServiceReader) APIReader {
	if all, ok := s.(APIReader); ok {
		return all
	}
	return readFallback{ServiceReader: s}
}

// asOptional returns s as the interface T, or errUnsupported.
func asOptional[T any](s any) (T, error) {
	t, ok := s.(T)
	if !ok {
		return t, errUnsupported
	}
	return t, nil
}

// asWriter is asOptional for an interface that requires full access.
func asWriter[T any](s ServiceWriter) (t T, err error) {
	s = withoutAdapter(s)
	if _, ok := s.(readOnly); ok {
		return t, refuseWrite("change the relay")
	}
	return asOptional[T](s)
}

// readFallback passes each read to the optional interface that declares it.
type readFallback struct {
	seal
	ServiceReader
}

func forwardRead[T, Q, A any](ctx context.Context, f readFallback, call func(T, context.Context, Q) (A, error), q Q) (a A, err error) {
	reader, err := asOptional[T](f.ServiceReader)
	if err != nil {
		return a, err
	}
	return call(reader, ctx, q)
}

func (f readFallback) Accounts(ctx context.Context, q AccountFilter) (Page[Account], error) {
	return forwardRead(ctx, f, AccountReader.Accounts, q)
}

func (f readFallback) Account(ctx context.Context, name string) (Account, error) {
	return forwardRead(ctx, f, AccountReader.Account, name)
}

func (f readFallback) JoinRequests(ctx context.Context, q JoinFilter) (Page[relay.JoinRequest], error) {
	return forwardRead(ctx, f, ApprovalReader.JoinRequests, q)
}

func (f readFallback) Invites(ctx context.Context, p Paging) (Page[relay.Invite], error) {
	return forwardRead(ctx, f, ApprovalReader.Invites, p)
}

func (f readFallback) Conditions(ctx context.Context) ([]Condition, error) {
	lister, err := asOptional[ConditionLister](f.ServiceReader)
	if err != nil {
		return nil, err
	}
	return lister.Conditions(ctx)
}

func (f readFallback) Messages(ctx context.Context, q MessageFilter) (Page[TracedItem], error) {
	return forwardRead(ctx, f, MessageLister.Messages, q)
}

func (f readFallback) Quotas(ctx context.Context, s relay.QuotaSubject) (Quotas, error) {
	return forwardRead(ctx, f, QuotaLister.Quotas, s)
}

func (f readFallback) Rejections(ctx context.Context, q RejectionFilter) (Page[Rejection], error) {
	return forwardRead(ctx, f, RejectionLister.Rejections, q)
}

func (f readFallback) Replicas(ctx context.Context) ([]Replica, error) {
	lister, err := asOptional[ReplicaLister](f.ServiceReader)
	if err != nil {
		return nil, err
	}
	return lister.Replicas(ctx)
}

func (f readFallback) Stats(ctx context.Context, q StatsFilter) (relay.StatsReport, error) {
	return forwardRead(ctx, f, StatsReader.Stats, q)
}

func (f readFallback) Tokens(ctx context.Context, p Paging) (Page[relay.AdminToken], error) {
	return forwardRead(ctx, f, TokenLister.Tokens, p)
}

func (f readFallback) Trace(ctx context.Context, q TraceQuery) (Trace, error) {
	return forwardRead(ctx, f, Tracer.Trace, q)
}

func (f readFallback) RestoreState(ctx context.Context, id string) (RestoreState, error) {
	return forwardRead(ctx, f, RestoreReader.RestoreState, id)
}

func (f readFallback) ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error) {
	lister, err := asOptional[replacedLister](f.ServiceReader)
	if err != nil {
		return nil, err
	}
	return lister.ReplacedStores(ctx)
}

type replacedLister interface {
	ReplacedStores(context.Context) ([]backup.ReplacedStore, error)
}

var _ replacedLister = APIReader(nil) // which Local and api.Client implement

// writeFallback passes each write to the optional interface that declares it.
type writeFallback struct{ ServiceWriter }

func forwardWrite[T, Q, A any](ctx context.Context, f writeFallback, call func(T, context.Context, Q) (A, error), q Q) (a A, err error) {
	writer, err := asWriter[T](f.ServiceWriter)
	if err != nil {
		return a, err
	}
	return call(writer, ctx, q)
}

func (f writeFallback) BlockAccount(ctx context.Context, a AccountAction) (AccountResult, error) {
	return forwardWrite(ctx, f, AccountWriter.BlockAccount, a)
}

func (f writeFallback) UnblockAccount(ctx context.Context, a AccountAction) (AccountResult, error) {
	return forwardWrite(ctx, f, AccountWriter.UnblockAccount, a)
}

func (f writeFallback) PurgeAccount(ctx context.Context, a AccountAction) (AccountResult, error) {
	return forwardWrite(ctx, f, AccountWriter.PurgeAccount, a)
}

func (f writeFallback) Acknowledge(ctx context.Context, a AcknowledgeAction) (AcknowledgeResult, error) {
	return forwardWrite(ctx, f, Acknowledger.Acknowledge, a)
}

func (f writeFallback) Approve(ctx context.Context, a ApprovalAction) (ApprovalResult, error) {
	return forwardWrite(ctx, f, ApprovalWriter.Approve, a)
}

func (f writeFallback) Reject(ctx context.Context, a ApprovalAction) (ApprovalResult, error) {
	return forwardWrite(ctx, f, ApprovalWriter.Reject, a)
}

func (f writeFallback) CreateInvite(ctx context.Context, a CreateInviteAction) (InviteResult, error) {
	return forwardWrite(ctx, f, ApprovalWriter.CreateInvite, a)
}

func (f writeFallback) RevokeInvite(ctx context.Context, a RevokeInviteAction) (InviteResult, error) {
	return forwardWrite(ctx, f, ApprovalWriter.RevokeInvite, a)
}

func (f writeFallback) Diagnostics(ctx context.Context, a Action) (Diagnostics, error) {
	return forwardWrite(ctx, f, Diagnoser.Diagnostics, a)
}

func (f writeFallback) RebuildEvidence(ctx context.Context, a RebuildAction) (RebuildResult, error) {
	return forwardWrite(ctx, f, EvidenceRebuilder.RebuildEvidence, a)
}

func (f writeFallback) Forget(ctx context.Context, a ForgetAction) (HostsResult, error) {
	return forwardWrite(ctx, f, Forgetter.Forget, a)
}

func (f writeFallback) SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error) {
	return forwardWrite(ctx, f, MaintenanceSetter.SetMaintenance, a)
}

func (f writeFallback) SetMove(ctx context.Context, a MoveAction) (MoveResult, error) {
	return forwardWrite(ctx, f, MoveSetter.SetMove, a)
}

func (f writeFallback) PlanEpoch(ctx context.Context, a Action) (Plan, error) {
	return forwardWrite(ctx, f, Planner.PlanEpoch, a)
}

func (f writeFallback) PlanJob(ctx context.Context, q jobs.Request) (Plan, error) {
	return forwardWrite(ctx, f, Planner.PlanJob, q)
}

func (f writeFallback) PlanReload(ctx context.Context, a Action) (ReloadResult, error) {
	return forwardWrite(ctx, f, Planner.PlanReload, a)
}

func (f writeFallback) SetQuota(ctx context.Context, a SetQuotaAction) (QuotaResult, error) {
	return forwardWrite(ctx, f, QuotaSetter.SetQuota, a)
}

func (f writeFallback) UnsetQuota(ctx context.Context, a QuotaAction) (QuotaResult, error) {
	return forwardWrite(ctx, f, QuotaSetter.UnsetQuota, a)
}

func (f writeFallback) ChangeMailBatch(ctx context.Context, a MailBatchAction) (relay.MailBatch, error) {
	return forwardWrite(ctx, f, SenderMailWriter.ChangeMailBatch, a)
}

func (f writeFallback) RevokeStolen(ctx context.Context, a HostAction) (StolenResult, error) {
	return forwardWrite(ctx, f, StolenRevoker.RevokeStolen, a)
}

func (f writeFallback) CreateToken(ctx context.Context, a CreateTokenAction) (TokenResult, error) {
	return forwardWrite(ctx, f, TokenWriter.CreateToken, a)
}

func (f writeFallback) RevokeToken(ctx context.Context, a RevokeTokenAction) (TokenResult, error) {
	return forwardWrite(ctx, f, TokenWriter.RevokeToken, a)
}

func (f writeFallback) RemoveBackups(ctx context.Context, a RemoveBackupsAction) ([]backup.Decision, error) {
	return forwardWrite(ctx, f, APIWriter.RemoveBackups, a)
}

func (f writeFallback) PruneReplaced(ctx context.Context, a PruneReplacedAction) ([]backup.Decision, error) {
	return forwardWrite(ctx, f, APIWriter.PruneReplaced, a)
}

func (f writeFallback) BeginUpload(ctx context.Context, a UploadAction) (Upload, error) {
	return forwardWrite(ctx, f, APIWriter.BeginUpload, a)
}

func (f writeFallback) WriteUpload(ctx context.Context, p UploadPart, content io.Reader) (Upload, error) {
	writer, err := asWriter[APIWriter](f.ServiceWriter)
	if err != nil {
		return Upload{}, err
	}
	return writer.WriteUpload(ctx, p, content)
}

// The last two calls have their own error texts. A read-only Service refuses them itself.

func (f writeFallback) Reload(ctx context.Context, a Action) (ReloadResult, error) {
	reloader, ok := f.ServiceWriter.(Reloader)
	if !ok {
		return ReloadResult{}, fmt.Errorf("%w: this relay cannot reload its configuration", ErrRefused)
	}
	return reloader.Reload(ctx, a)
}

func (f writeFallback) DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error {
	downloader, ok := f.ServiceWriter.(Downloader)
	if !ok {
		return fmt.Errorf("%w: this relay does not support backup downloads", ErrRefused)
	}
	return downloader.DownloadBackup(ctx, a, w)
}

func (f writeFallback) PlanRestore(ctx context.Context, a RestoreAction) (RestoreState, error) {
	return forwardWrite(ctx, f, RestoreWriter.PlanRestore, a)
}

func (f writeFallback) ConfirmRestore(ctx context.Context, a RestoreDecision) (RestoreState, error) {
	return forwardWrite(ctx, f, RestoreWriter.ConfirmRestore, a)
}

func (f writeFallback) CancelRestore(ctx context.Context, a RestoreDecision) (RestoreState, error) {
	return forwardWrite(ctx, f, RestoreWriter.CancelRestore, a)
}
