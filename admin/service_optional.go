package admin

import (
	"context"
	"io"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
)

// These interfaces are the parts of [API] that a Service from another program may add to its
// methods. They are released, so they cannot change. Add a new call to APIReader or APIWriter.

// AccountReader is implemented by a Service that lists accounts.
type AccountReader interface {
	// Accounts lists, by name, the accounts that have an enrolment, a block or a purge.
	Accounts(ctx context.Context, f AccountFilter) (Page[Account], error)
	// Account returns one account, including what its purge has left behind.
	Account(ctx context.Context, name string) (Account, error)
}

// ApprovalReader is implemented by a Service that can list who may enrol.
type ApprovalReader interface {
	// JoinRequests lists the hosts that are not enrolled and are pending, approved or rejected,
	// or the enrolled hosts that are unreviewed.
	JoinRequests(ctx context.Context, f JoinFilter) (Page[relay.JoinRequest], error)
	// Invites lists invites, newest first.
	Invites(ctx context.Context, p Paging) (Page[relay.Invite], error)
}

// ConditionLister is implemented by a Service that can list the relay's conditions.
type ConditionLister interface {
	// Conditions returns Status.Conditions. Unlike Status, it works while the store fails or
	// hangs, and then returns what this process knows.
	Conditions(ctx context.Context) ([]Condition, error)
}

// MessageLister is implemented by a Service that can find messages without their IDs.
type MessageLister interface {
	// Messages lists accepted and rejected messages for each target, newest first. It omits
	// receipts and notices, and sets neither Position nor Notice: Trace reports those.
	Messages(ctx context.Context, f MessageFilter) (Page[TracedItem], error)
}

// QuotaLister is implemented by a Service that has quotas.
type QuotaLister interface {
	// Quotas returns the quota of a subject, followed by that of a host's account. For
	// the zero subject it lists all custom quotas and what is nearly full.
	Quotas(ctx context.Context, s relay.QuotaSubject) (Quotas, error)
}

// RejectionLister is implemented by a Service that counts rejected pushes.
type RejectionLister interface {
	// Rejections lists the counts by sender, target and reason, last rejected first.
	Rejections(ctx context.Context, f RejectionFilter) (Page[Rejection], error)
}

// ReplicaLister is implemented by a Service that can list the relay's processes.
type ReplicaLister interface {
	// Replicas lists the processes that serve the store, oldest first. A running relay on
	// SQLite lists only itself, and a stopped one lists none.
	Replicas(ctx context.Context) ([]Replica, error)
}

// StatsReader is implemented by a Service that keeps a history of traffic and size.
type StatsReader interface {
	Stats(ctx context.Context, f StatsFilter) (relay.StatsReport, error)
}

// TokenLister is implemented by a Service that has named admin tokens.
type TokenLister interface {
	// Tokens lists the named tokens, newest first.
	Tokens(ctx context.Context, p Paging) (Page[relay.AdminToken], error)
}

// Tracer is implemented by a Service that can find a message by its ID.
type Tracer interface {
	// Trace reports what happened to a message. An ID that the relay has no record of
	// is not an error: the result has only a diagnosis.
	Trace(ctx context.Context, q TraceQuery) (Trace, error)
}

// AccountWriter is implemented by a Service that manages accounts.
type AccountWriter interface {
	// BlockAccount refuses all hosts of an account, including future ones. It requires a reason.
	BlockAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// UnblockAccount ends a block. The keys of a purged account stay revoked.
	UnblockAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// PurgeAccount starts or continues a purge and returns after part of the work. A
	// running relay finishes it in the background; otherwise call it again while the
	// state is AccountPurging. It requires a reason.
	PurgeAccount(ctx context.Context, a AccountAction) (AccountResult, error)
}

// Acknowledger is implemented by a Service with conditions that only the operator can end.
type Acknowledger interface {
	// Acknowledge ends a condition and returns it. It returns ErrNotFound if the condition is
	// not active, and ErrRefused if it ends by itself. It also resolves the alerts that are still
	// open for a condition that is no longer active.
	Acknowledge(ctx context.Context, a AcknowledgeAction) (AcknowledgeResult, error)
}

// ApprovalWriter is implemented by a Service that can decide who may enrol.
type ApprovalWriter interface {
	// Approve approves all of the hosts or none.
	Approve(ctx context.Context, a ApprovalAction) (ApprovalResult, error)
	// Reject rejects all of the hosts or none. It requires a reason.
	Reject(ctx context.Context, a ApprovalAction) (ApprovalResult, error)
	// CreateInvite creates an invite and returns its token.
	CreateInvite(ctx context.Context, a CreateInviteAction) (InviteResult, error)
	// RevokeInvite prevents further uses of an invite. It requires a reason.
	RevokeInvite(ctx context.Context, a RevokeInviteAction) (InviteResult, error)
}

// Diagnoser is implemented by a Service that can describe its process. It changes nothing,
// but requires full access, because it shows the settings.
type Diagnoser interface {
	Diagnostics(ctx context.Context, a Action) (Diagnostics, error)
}

// Downloader is implemented by a Service that can send a backup.
type Downloader interface {
	// DownloadBackup writes a backup to w as it is stored. The caller compares it with
	// the size and SHA-256 that Backups lists. A read-only Service refuses it, because a
	// backup contains every host's sealed mail and metadata.
	DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error
}

// EvidenceRebuilder is implemented by a Service that can refill its evidence sink.
type EvidenceRebuilder interface {
	// RebuildEvidence queues the delivered events that are still in the store for
	// projection again. Status then stops reporting the events that the sink has lost.
	RebuildEvidence(ctx context.Context, a RebuildAction) (RebuildResult, error)
}

// Forgetter is implemented by a Service that can remove enrolments.
type Forgetter interface {
	// Forget removes up to relay.MaxForget enrolments without banning their keys. It
	// requires a reason.
	Forget(ctx context.Context, a ForgetAction) (HostsResult, error)
}

// MaintenanceSetter is implemented by a Service that has a maintenance mode.
// Status reports whether it is on.
type MaintenanceSetter interface {
	// SetMaintenance turns maintenance mode on, which requires a reason, or off.
	SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error)
}

// MoveSetter is implemented by a Service that can announce a new URL to its hosts. Status
// reports the announcement.
type MoveSetter interface {
	// SetMove announces a URL, which requires a reason, or withdraws the announcement.
	SetMove(ctx context.Context, a MoveAction) (MoveResult, error)
}

// Planner has the dry runs of RotateEpoch, StartJob and Reload. Each makes the checks that
// the call starts with, and changes nothing.
type Planner interface {
	PlanEpoch(ctx context.Context, a Action) (Plan, error)
	PlanJob(ctx context.Context, q jobs.Request) (Plan, error)
	PlanReload(ctx context.Context, a Action) (ReloadResult, error)
}

// QuotaSetter is implemented by a Service whose quotas can be changed.
type QuotaSetter interface {
	// SetQuota sets the non-zero limits and keeps the others. It requires a reason.
	SetQuota(ctx context.Context, a SetQuotaAction) (QuotaResult, error)
	// UnsetQuota restores the default limits.
	UnsetQuota(ctx context.Context, a QuotaAction) (QuotaResult, error)
}

// Reloader is implemented by a Service that can reload the relay's configuration.
type Reloader interface {
	// Reload reads the configuration again and applies it. If the configuration is
	// invalid, it changes nothing and returns ErrBadRequest.
	Reload(ctx context.Context, a Action) (ReloadResult, error)
}

// SenderMailWriter is implemented by a Service that can change mail by its sender.
type SenderMailWriter interface {
	// ChangeMailBatch changes one batch in one transaction. [ChangeSenderMail] calls it in a loop.
	ChangeMailBatch(ctx context.Context, a MailBatchAction) (relay.MailBatch, error)
}

// StolenRevoker is implemented by a Service that can revoke a stolen host.
type StolenRevoker interface {
	// RevokeStolen is like [Service.Revoke], and in the same transaction holds the queued mail that the
	// host has sent, and revokes the open invites that it used. It also applies to a host that is already revoked.
	RevokeStolen(ctx context.Context, a HostAction) (StolenResult, error)
}

// TokenWriter creates and revokes named admin tokens. Neither requires a reason.
type TokenWriter interface {
	CreateToken(ctx context.Context, a CreateTokenAction) (TokenResult, error)
	RevokeToken(ctx context.Context, a RevokeTokenAction) (TokenResult, error)
}
