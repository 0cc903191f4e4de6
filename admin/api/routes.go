package api

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Requests and responses of the calls that have no struct in package admin.
type (
	noArgs   struct{}
	keyQuery struct {
		Key wire.PublicKey `json:"key"`
	}
	textQuery struct {
		Text string `json:"text"`
	}
	runQuery struct {
		ID int64 `json:"id"`
	}
	deliveryQuery struct {
		ID string `json:"id"`
	}
	restoreQuery struct {
		ID string `json:"id"`
	}
	accountQuery struct {
		Account string `json:"account"`
	}
	pruneRequest struct {
		admin.Action
		DryRun bool `json:"dry_run"`
	}
	epochResponse struct {
		Epoch string `json:"epoch"`
	}
)

// The relay's state.
var (
	status      = readRoute("Status", "/v1/status", withoutArgs(admin.APIReader.Status))
	overview    = readRoute("Overview", "/v1/overview", withoutArgs(admin.APIReader.Overview))
	conditions  = readRoute("Conditions", "/v1/conditions", withoutArgs(admin.APIReader.Conditions))
	acknowledge = writeRoute("Acknowledge", "/v1/conditions/acknowledge", admin.APIWriter.Acknowledge)
	stats       = readRoute("Stats", "/v1/stats", admin.APIReader.Stats)
	replicas    = readRoute("Replicas", "/v1/replicas", withoutArgs(admin.APIReader.Replicas))
	log         = readRoute("Log", "/v1/log", admin.APIReader.Log)
	diagnostics = writeRoute("Diagnostics", "/v1/diagnostics", admin.APIWriter.Diagnostics).withSecret()
)

// The relay as a whole.
var (
	setMaintenance = writeRoute("SetMaintenance", "/v1/maintenance", admin.APIWriter.SetMaintenance)
	setMove        = writeRoute("SetMove", "/v1/move", admin.APIWriter.SetMove)
	reload         = writeRoute("Reload", "/v1/config/reload", admin.APIWriter.Reload)
	planReload     = writeRoute("PlanReload", "/v1/config/reload/dry-run", admin.APIWriter.PlanReload)
	planEpoch      = writeRoute("PlanEpoch", "/v1/rotate-epoch/dry-run", admin.APIWriter.PlanEpoch)

	rotateEpoch = writeRoute("RotateEpoch", "/v1/rotate-epoch", func(s admin.APIWriter, ctx context.Context, a admin.Action) (epochResponse, error) {
		epoch, err := s.RotateEpoch(ctx, a)
		return epochResponse{epoch}, err
	})
)

// Mail.
var (
	queues          = readRoute("Queues", "/v1/queues", admin.APIReader.Queues)
	shares          = readRoute("Shares", "/v1/shares", admin.APIReader.Shares)
	items           = readRoute("Items", "/v1/items", admin.APIReader.Items)
	item            = readRoute("Item", "/v1/item", admin.APIReader.Item)
	quarantine      = readRoute("Quarantine", "/v1/quarantine", admin.APIReader.Quarantine)
	hold            = writeRoute("Hold", "/v1/hold", admin.APIWriter.Hold).withBodyLimit(maxItemsBody)
	release         = writeRoute("Release", "/v1/release", admin.APIWriter.Release).withBodyLimit(maxItemsBody)
	discard         = writeRoute("Discard", "/v1/discard", admin.APIWriter.Discard).withBodyLimit(maxItemsBody)
	dismiss         = writeRoute("Dismiss", "/v1/dismiss", admin.APIWriter.Dismiss)
	changeMailBatch = writeRoute("ChangeMailBatch", "/v1/sender-mail", admin.APIWriter.ChangeMailBatch)
	rejections      = readRoute("Rejections", "/v1/rejections", admin.APIReader.Rejections)
	traceRoute      = readRoute("Trace", "/v1/trace", admin.APIReader.Trace)
	messages        = readRoute("Messages", "/v1/messages", admin.APIReader.Messages)
)

// Quotas.
var (
	quotas     = readRoute("Quotas", "/v1/quotas", admin.APIReader.Quotas)
	setQuota   = writeRoute("SetQuota", "/v1/quotas/set", admin.APIWriter.SetQuota)
	unsetQuota = writeRoute("UnsetQuota", "/v1/quotas/unset", admin.APIWriter.UnsetQuota)
)

// Hosts.
var (
	enrolments  = readRoute("Enrolments", "/v1/enrolments", admin.APIReader.Enrolments)
	senderLists = readRoute("SenderLists", "/v1/sender-lists", admin.APIReader.SenderLists)

	enrolment = readRoute("Enrolment", "/v1/enrolment", func(s admin.APIReader, ctx context.Context, q keyQuery) (admin.Enrolment, error) {
		return s.Enrolment(ctx, q.Key)
	})

	resolve = readRoute("Resolve", "/v1/resolve", func(s admin.APIReader, ctx context.Context, q textQuery) ([]admin.Enrolment, error) {
		return s.Resolve(ctx, q.Text)
	})

	senderList = readRoute("SenderList", "/v1/sender-list", func(s admin.APIReader, ctx context.Context, q keyQuery) (admin.SenderList, error) {
		return s.SenderList(ctx, q.Key)
	})
)

// Admission.
var (
	joinRequests = readRoute("JoinRequests", "/v1/enrolments/pending", admin.APIReader.JoinRequests)
	approve      = writeRoute("Approve", "/v1/enrolments/approve", admin.APIWriter.Approve).withBodyLimit(maxItemsBody)
	reject       = writeRoute("Reject", "/v1/enrolments/reject", admin.APIWriter.Reject)
	invites      = readRoute("Invites", "/v1/invites", admin.APIReader.Invites)
	createInvite = writeRoute("CreateInvite", "/v1/invites/create", admin.APIWriter.CreateInvite).withSecret()
	revokeInvite = writeRoute("RevokeInvite", "/v1/invites/revoke", admin.APIWriter.RevokeInvite).withSecret()
)

// Revocations and denials.
var (
	revoke       = writeRoute("Revoke", "/v1/revoke", admin.APIWriter.Revoke)
	revokeStolen = writeRoute("RevokeStolen", "/v1/revoke-stolen", admin.APIWriter.RevokeStolen)
	forget       = writeRoute("Forget", "/v1/forget", admin.APIWriter.Forget)
	denials      = readRoute("Denials", "/v1/denials", admin.APIReader.Denials)
	block        = writeRoute("Block", "/v1/block", admin.APIWriter.Block)
	deny         = writeRoute("Deny", "/v1/deny", admin.APIWriter.Deny)
	unblock      = writeRoute("Unblock", "/v1/unblock", admin.APIWriter.Unblock)
)

// Accounts.
var (
	accounts       = readRoute("Accounts", "/v1/accounts", admin.APIReader.Accounts)
	blockAccount   = writeRoute("BlockAccount", "/v1/accounts/block", admin.APIWriter.BlockAccount)
	unblockAccount = writeRoute("UnblockAccount", "/v1/accounts/unblock", admin.APIWriter.UnblockAccount)
	purgeAccount   = writeRoute("PurgeAccount", "/v1/accounts/purge", admin.APIWriter.PurgeAccount)

	account = readRoute("Account", "/v1/account", func(s admin.APIReader, ctx context.Context, q accountQuery) (admin.Account, error) {
		return s.Account(ctx, q.Account)
	})
)

// Admin tokens.
var (
	listTokens  = readRoute("Tokens", "/v1/tokens", admin.APIReader.Tokens)
	createToken = writeRoute("CreateToken", "/v1/tokens/create", admin.APIWriter.CreateToken).withSecret()
	revokeToken = writeRoute("RevokeToken", "/v1/tokens/revoke", admin.APIWriter.RevokeToken).withSecret()
)

// Alert deliveries.
var (
	deliveries      = readRoute("Deliveries", "/v1/deliveries", admin.APIReader.Deliveries)
	resolveDelivery = writeRoute("ResolveDelivery", "/v1/deliveries/resolve", admin.APIWriter.ResolveDelivery)
	testChannel     = writeRoute("TestChannel", "/v1/deliveries/test", admin.APIWriter.TestChannel)

	deliveryByID = readRoute("Delivery", "/v1/delivery", func(s admin.APIReader, ctx context.Context, q deliveryQuery) (admin.Delivery, error) {
		return s.Delivery(ctx, q.ID)
	})
)

// Evidence.
var (
	poisonEvidence  = readRoute("Evidence", "/v1/evidence", admin.APIReader.Evidence)
	resolveEvidence = writeRoute("ResolveEvidence", "/v1/evidence/resolve", admin.APIWriter.ResolveEvidence)
	rebuildEvidence = writeRoute("RebuildEvidence", "/v1/evidence/rebuild", admin.APIWriter.RebuildEvidence)
)

// Jobs.
var (
	jobStates = readRoute("Jobs", "/v1/jobs", withoutArgs(admin.APIReader.Jobs))
	runs      = readRoute("Runs", "/v1/runs", admin.APIReader.Runs)
	startJob  = writeRoute("StartJob", "/v1/runs", admin.APIWriter.StartJob)
	planJob   = writeRoute("PlanJob", "/v1/runs/dry-run", admin.APIWriter.PlanJob)

	run = readRoute("Run", "/v1/run", func(s admin.APIReader, ctx context.Context, q runQuery) (jobs.Run, error) {
		return s.Run(ctx, q.ID)
	})
)

// Backups.
var (
	backups = readRoute("Backups", "/v1/backups", withoutArgs(admin.APIReader.Backups))

	pruneBackups = writeRoute("PruneBackups", "/v1/backups/prune", func(s admin.APIWriter, ctx context.Context, q pruneRequest) ([]backup.Decision, error) {
		return s.PruneBackups(ctx, q.DryRun, q.Action)
	}).withoutTimeout()

	removeBackups  = writeRoute("RemoveBackups", "/v1/backups/remove", admin.APIWriter.RemoveBackups).withoutTimeout()
	replacedStores = readRoute("ReplacedStores", "/v1/backups/replaced", withoutArgs(admin.APIReader.ReplacedStores))
	pruneReplaced  = writeRoute("PruneReplaced", "/v1/backups/replaced/prune", admin.APIWriter.PruneReplaced).withoutTimeout()
)

// Restores.
var (
	planRestore    = writeRoute("PlanRestore", "/v1/restore/dry-run", admin.APIWriter.PlanRestore).withRemoteCheck(refuseUnlistedBackup)
	confirmRestore = writeRoute("ConfirmRestore", "/v1/restore/confirm", admin.APIWriter.ConfirmRestore)
	cancelRestore  = writeRoute("CancelRestore", "/v1/restore/cancel", admin.APIWriter.CancelRestore)

	restoreState = readRoute("RestoreState", "/v1/restore", func(s admin.APIReader, ctx context.Context, q restoreQuery) (admin.RestoreState, error) {
		return s.RestoreState(ctx, q.ID)
	})
)

// beginUpload is followed by requests to uploadPartPath. Its limit fits a manifest in base64.
var beginUpload = writeRoute("BeginUpload", "/v1/uploads", admin.APIWriter.BeginUpload).withBodyLimit(2 * admin.MaxUploadManifest).withoutTimeout()

func refuseUnlistedBackup(a admin.RestoreAction) error {
	if a.File != "" || a.CopyOf != "" {
		return fmt.Errorf("%w: a remote caller may restore only an upload, or a backup that agentmbx relay backups lists", admin.ErrRefused)
	}
	return nil
}
