package admin

import (
	"context"
	"io"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// API has every admin call. [Local] and the client in package admin/api implement it.
//
// An admin action is one transaction, recorded in the relay log with its actor and
// reason. The cost of a page does not depend on the size of the store. No method
// returns the body of an item.
type API interface {
	APIReader
	APIWriter
}

// APIReader has the calls of [API] that change nothing. Read-only callers may use every one of
// them, and nothing else.
type APIReader interface {
	// Status returns the relay's health, counters and job states.
	Status(ctx context.Context) (Status, error)
	// Overview returns the status with recent traffic and the largest and oldest
	// queues.
	Overview(ctx context.Context) (Overview, error)
	// Conditions returns Status.Conditions. Unlike Status, it works while the store fails or
	// hangs, and then returns what this process knows.
	Conditions(ctx context.Context) ([]Condition, error)
	// Stats returns the history of traffic and size.
	Stats(ctx context.Context, f StatsFilter) (relay.StatsReport, error)
	// Replicas lists the processes that serve the store, oldest first. A running relay on
	// SQLite lists only itself, and a stopped one lists none.
	Replicas(ctx context.Context) ([]Replica, error)
	// Log returns relay log entries, newest first. It stops early once their contents
	// exceed MaxLogBytes, so only an empty result marks the end. See LogPage.
	Log(ctx context.Context, f LogFilter) ([]LogEntry, error)

	// Queues lists queues and their usage.
	Queues(ctx context.Context, f QueueFilter) (Page[Queue], error)
	// Shares lists one queue's usage by sender.
	Shares(ctx context.Context, f ShareFilter) (Page[Share], error)
	// Items lists queued items.
	Items(ctx context.Context, f ItemFilter) (Page[Item], error)
	// Item returns a queued or held item by target and seq. ref.ID is optional.
	Item(ctx context.Context, ref relay.ItemRef) (Item, error)
	// Quarantine lists held items, then refused pushes.
	Quarantine(ctx context.Context, f QuarantineFilter) (Page[Quarantined], error)
	// Messages lists accepted and rejected messages for each target, newest first. It omits
	// receipts and notices, and sets neither Position nor Notice: Trace reports those.
	Messages(ctx context.Context, f MessageFilter) (Page[TracedItem], error)
	// Trace reports what happened to a message. An ID that the relay has no record of
	// is not an error: the result has only a diagnosis.
	Trace(ctx context.Context, q TraceQuery) (Trace, error)
	// Rejections lists the counts by sender, target and reason, last rejected first.
	Rejections(ctx context.Context, f RejectionFilter) (Page[Rejection], error)
	// Quotas returns the quota of a subject, followed by that of a host's account. For
	// the zero subject it lists all custom quotas and what is nearly full.
	Quotas(ctx context.Context, s relay.QuotaSubject) (Quotas, error)

	// Enrolments lists hosts.
	Enrolments(ctx context.Context, f EnrolmentFilter) (Page[Enrolment], error)
	// Enrolment returns the enrolment of a key, live or revoked. That of a former key
	// names the current one in RotatedTo.
	Enrolment(ctx context.Context, key wire.PublicKey) (Enrolment, error)
	// Resolve returns up to MaxResolved hosts that have or had text as their key,
	// fingerprint or name, under their current keys and live hosts first.
	Resolve(ctx context.Context, text string) ([]Enrolment, error)
	// SenderLists lists the published sender lists, without their senders.
	SenderLists(ctx context.Context, p Paging) (Page[SenderList], error)
	// SenderList returns the sender list that a host published.
	SenderList(ctx context.Context, key wire.PublicKey) (SenderList, error)
	// JoinRequests lists the hosts that are not enrolled and are pending, approved or rejected,
	// or the enrolled hosts that are unreviewed.
	JoinRequests(ctx context.Context, f JoinFilter) (Page[relay.JoinRequest], error)
	// Invites lists invites, newest first.
	Invites(ctx context.Context, p Paging) (Page[relay.Invite], error)
	// Denials lists the deny list.
	Denials(ctx context.Context, f DenialFilter) (Page[Denial], error)
	// Accounts lists, by name, the accounts that have an enrolment, a block or a purge.
	Accounts(ctx context.Context, f AccountFilter) (Page[Account], error)
	// Account returns one account, including what its purge has left behind.
	Account(ctx context.Context, name string) (Account, error)
	// Tokens lists the named tokens, newest first.
	Tokens(ctx context.Context, p Paging) (Page[relay.AdminToken], error)

	// Deliveries lists alert deliveries, newest first.
	Deliveries(ctx context.Context, f DeliveryFilter) (Page[Delivery], error)
	// Delivery returns an alert delivery by its ID.
	Delivery(ctx context.Context, id string) (Delivery, error)
	// Evidence lists the events that cannot be projected, newest first.
	Evidence(ctx context.Context, p Paging) (Page[evidence.Row], error)

	// Jobs returns the state of every job.
	Jobs(ctx context.Context) ([]jobs.State, error)
	// Runs lists runs of jobs, newest first.
	Runs(ctx context.Context, f RunFilter) ([]jobs.Run, error)
	// Run returns the current state of a run.
	Run(ctx context.Context, id int64) (jobs.Run, error)

	// Backups lists the backups in the folder, then those in the bucket, each newest
	// first.
	Backups(ctx context.Context) ([]backup.Entry, error)
	// ReplacedStores lists the stores that restores and migrations have left on this process's
	// disk, newest first.
	ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error)
	// RestoreState follows a restore, also after a crash. It returns ErrNotFound for a restore that the
	// relay has forgotten, and so will never carry out.
	RestoreState(ctx context.Context, id string) (RestoreState, error)
}

// APIWriter has the calls of [API] that require full access. That includes dry runs, and reads
// of data that read-only callers must not see.
type APIWriter interface {
	// RotateEpoch gives the store a new epoch; see relay.Relay.RotateEpoch.
	RotateEpoch(ctx context.Context, a Action) (epoch string, err error)
	// PlanEpoch is the dry run of RotateEpoch.
	PlanEpoch(ctx context.Context, a Action) (Plan, error)
	// Reload reads the configuration again and applies it. If the configuration is
	// invalid, it changes nothing and returns ErrBadRequest.
	Reload(ctx context.Context, a Action) (ReloadResult, error)
	// PlanReload is the dry run of Reload.
	PlanReload(ctx context.Context, a Action) (ReloadResult, error)
	// SetMaintenance turns maintenance mode on, which requires a reason, or off.
	SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error)
	// SetMove announces a URL, which requires a reason, or withdraws the announcement.
	SetMove(ctx context.Context, a MoveAction) (MoveResult, error)
	// Acknowledge ends a condition and returns it. It returns ErrNotFound if the condition is
	// not active, and ErrRefused if it ends by itself. It also resolves the alerts that are still
	// open for a condition that is no longer active.
	Acknowledge(ctx context.Context, a AcknowledgeAction) (AcknowledgeResult, error)
	// Diagnostics describes the process. It changes nothing, but it shows the settings.
	Diagnostics(ctx context.Context, a Action) (Diagnostics, error)

	// Hold moves queued items into quarantine. It requires a reason.
	Hold(ctx context.Context, a ItemAction) (ItemResult, error)
	// Release moves held items to the end of their queues.
	Release(ctx context.Context, a ItemAction) (ItemResult, error)
	// Discard removes held items and notifies their senders. It requires a reason.
	Discard(ctx context.Context, a ItemAction) (ItemResult, error)
	// Dismiss removes refused pushes from the quarantine.
	Dismiss(ctx context.Context, a DismissAction) (DismissResult, error)
	// ChangeMailBatch changes one batch in one transaction. [ChangeSenderMail] calls it in a loop.
	ChangeMailBatch(ctx context.Context, a MailBatchAction) (relay.MailBatch, error)
	// SetQuota sets the non-zero limits and keeps the others. It requires a reason.
	SetQuota(ctx context.Context, a SetQuotaAction) (QuotaResult, error)
	// UnsetQuota restores the default limits.
	UnsetQuota(ctx context.Context, a QuotaAction) (QuotaResult, error)

	// Approve approves all of the hosts or none.
	Approve(ctx context.Context, a ApprovalAction) (ApprovalResult, error)
	// Reject rejects all of the hosts or none. It requires a reason.
	Reject(ctx context.Context, a ApprovalAction) (ApprovalResult, error)
	// CreateInvite creates an invite and returns its token.
	CreateInvite(ctx context.Context, a CreateInviteAction) (InviteResult, error)
	// RevokeInvite prevents further uses of an invite. It requires a reason.
	RevokeInvite(ctx context.Context, a RevokeInviteAction) (InviteResult, error)

	// Revoke revokes a host permanently, under all its keys. It requires a reason.
	Revoke(ctx context.Context, a HostAction) (HostResult, error)
	// RevokeStolen is like Revoke, and in the same transaction holds the queued mail that the
	// host has sent, and revokes the open invites that it used. It also applies to a host that is already revoked.
	RevokeStolen(ctx context.Context, a HostAction) (StolenResult, error)
	// Forget removes up to relay.MaxForget enrolments without banning their keys. It
	// requires a reason.
	Forget(ctx context.Context, a ForgetAction) (HostsResult, error)
	// Block denies a host key, which need not be enrolled. It requires a reason.
	Block(ctx context.Context, a BlockAction) (HostResult, error)
	// Deny denies hosts by fingerprint, client ID or both. It requires a reason.
	Deny(ctx context.Context, a DenyAction) (DenyResult, error)
	// Unblock removes a denial and returns it.
	Unblock(ctx context.Context, a UnblockAction) (Denial, error)
	// BlockAccount refuses all hosts of an account, including future ones. It requires a reason.
	BlockAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// UnblockAccount ends a block. The keys of a purged account stay revoked.
	UnblockAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// PurgeAccount starts or continues a purge and returns after part of the work. A
	// running relay finishes it in the background; otherwise call it again while the
	// state is AccountPurging. It requires a reason.
	PurgeAccount(ctx context.Context, a AccountAction) (AccountResult, error)
	// CreateToken creates a named admin token.
	CreateToken(ctx context.Context, a CreateTokenAction) (TokenResult, error)
	// RevokeToken revokes a named admin token. It requires no reason.
	RevokeToken(ctx context.Context, a RevokeTokenAction) (TokenResult, error)

	// ResolveDelivery applies the operator's decision to an alert delivery that failed
	// or may have arrived.
	ResolveDelivery(ctx context.Context, a DeliveryAction) (DeliveryResult, error)
	// TestChannel queues a test alert as an ordinary delivery. It requires a running
	// relay.
	TestChannel(ctx context.Context, a ChannelAction) (DeliveryResult, error)
	// ResolveEvidence requeues or discards an event that cannot be projected.
	ResolveEvidence(ctx context.Context, a EvidenceAction) (EvidenceResult, error)
	// RebuildEvidence queues the delivered events that are still in the store for
	// projection again. Status then stops reporting the events that the sink has lost.
	RebuildEvidence(ctx context.Context, a RebuildAction) (RebuildResult, error)

	// StartJob starts a run and returns without waiting for it.
	StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error)
	// PlanJob makes the checks that StartJob begins with, and changes nothing.
	PlanJob(ctx context.Context, q jobs.Request) (Plan, error)

	// PruneBackups removes the backups that retention does not keep. With dryRun, it
	// only reports them.
	PruneBackups(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error)
	// RemoveBackups removes backups from the backup folder. It refuses the newest good one, and any in use.
	RemoveBackups(ctx context.Context, a RemoveBackupsAction) ([]backup.Decision, error)
	// PruneReplaced removes replaced stores, except one that a pending restore needs.
	PruneReplaced(ctx context.Context, a PruneReplacedAction) ([]backup.Decision, error)
	// DownloadBackup writes a backup to w as it is stored. The caller compares it with the size and
	// SHA-256 that Backups lists. It is no read, because a backup has every host's sealed mail and metadata.
	DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error
	// BeginUpload prepares to receive a backup for a restore or a drill, or returns the state of
	// an upload of the same file. It refuses a file that does not fit. workflow.Upload makes the
	// calls in order.
	BeginUpload(ctx context.Context, a UploadAction) (Upload, error)
	// WriteUpload stores a part of an upload. It keeps what has arrived of a part that is cut short,
	// and ignores bytes that it already has. It returns ErrNotFound if the upload must begin again.
	WriteUpload(ctx context.Context, p UploadPart, content io.Reader) (Upload, error)
	// PlanRestore begins to fetch and check a backup, and returns at once. The relay restarts to
	// restore it. workflow.Restore makes the calls in order.
	PlanRestore(ctx context.Context, a RestoreAction) (RestoreState, error)
	// ConfirmRestore makes the relay restart and carry out a plan. Repeating it has no effect.
	ConfirmRestore(ctx context.Context, a RestoreDecision) (RestoreState, error)
	// CancelRestore discards a plan, unless it has been confirmed.
	CancelRestore(ctx context.Context, a RestoreDecision) (RestoreState, error)
}
