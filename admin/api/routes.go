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

// The routes of admin.Service.
var (
	status         = newRoute("Status", "/v1/status", withoutArgs(admin.ServiceReader.Status))
	overview       = newRoute("Overview", "/v1/overview", withoutArgs(admin.ServiceReader.Overview))
	log            = newRoute("Log", "/v1/log", admin.ServiceReader.Log)
	queues         = newRoute("Queues", "/v1/queues", admin.ServiceReader.Queues)
	shares         = newRoute("Shares", "/v1/shares", admin.ServiceReader.Shares)
	items          = newRoute("Items", "/v1/items", admin.ServiceReader.Items)
	item           = newRoute("Item", "/v1/item", admin.ServiceReader.Item)
	enrolments     = newRoute("Enrolments", "/v1/enrolments", admin.ServiceReader.Enrolments)
	senderLists    = newRoute("SenderLists", "/v1/sender-lists", admin.ServiceReader.SenderLists)
	denials        = newRoute("Denials", "/v1/denials", admin.ServiceReader.Denials)
	quarantine     = newRoute("Quarantine", "/v1/quarantine", admin.ServiceReader.Quarantine)
	deliveries     = newRoute("Deliveries", "/v1/deliveries", admin.ServiceReader.Deliveries)
	poisonEvidence = newRoute("Evidence", "/v1/evidence", admin.ServiceReader.Evidence)
	jobStates      = newRoute("Jobs", "/v1/jobs", withoutArgs(admin.ServiceReader.Jobs))
	runs           = newRoute("Runs", "/v1/runs", admin.ServiceReader.Runs)
	backups        = newRoute("Backups", "/v1/backups", withoutArgs(admin.ServiceReader.Backups))

	enrolment = newRoute("Enrolment", "/v1/enrolment", func(s admin.ServiceReader, ctx context.Context, q keyQuery) (admin.Enrolment, error) {
		return s.Enrolment(ctx, q.Key)
	})
	resolve = newRoute("Resolve", "/v1/resolve", func(s admin.ServiceReader, ctx context.Context, q textQuery) ([]admin.Enrolment, error) {
		return s.Resolve(ctx, q.Text)
	})
	senderList = newRoute("SenderList", "/v1/sender-list", func(s admin.ServiceReader, ctx context.Context, q keyQuery) (admin.SenderList, error) {
		return s.SenderList(ctx, q.Key)
	})
	deliveryByID = newRoute("Delivery", "/v1/delivery", func(s admin.ServiceReader, ctx context.Context, q deliveryQuery) (admin.Delivery, error) {
		return s.Delivery(ctx, q.ID)
	})
	run = newRoute("Run", "/v1/run", func(s admin.ServiceReader, ctx context.Context, q runQuery) (jobs.Run, error) {
		return s.Run(ctx, q.ID)
	})

	hold            = newRoute("Hold", "/v1/hold", admin.ServiceWriter.Hold).withBodyLimit(maxItemsBody)
	release         = newRoute("Release", "/v1/release", admin.ServiceWriter.Release).withBodyLimit(maxItemsBody)
	discard         = newRoute("Discard", "/v1/discard", admin.ServiceWriter.Discard).withBodyLimit(maxItemsBody)
	dismiss         = newRoute("Dismiss", "/v1/dismiss", admin.ServiceWriter.Dismiss)
	revoke          = newRoute("Revoke", "/v1/revoke", admin.ServiceWriter.Revoke)
	block           = newRoute("Block", "/v1/block", admin.ServiceWriter.Block)
	deny            = newRoute("Deny", "/v1/deny", admin.ServiceWriter.Deny)
	unblock         = newRoute("Unblock", "/v1/unblock", admin.ServiceWriter.Unblock)
	resolveDelivery = newRoute("ResolveDelivery", "/v1/deliveries/resolve", admin.ServiceWriter.ResolveDelivery)
	testChannel     = newRoute("TestChannel", "/v1/deliveries/test", admin.ServiceWriter.TestChannel)
	resolveEvidence = newRoute("ResolveEvidence", "/v1/evidence/resolve", admin.ServiceWriter.ResolveEvidence)
	startJob        = newRoute("StartJob", "/v1/runs", admin.ServiceWriter.StartJob)

	rotateEpoch = newRoute("RotateEpoch", "/v1/rotate-epoch", func(s admin.ServiceWriter, ctx context.Context, a admin.Action) (epochResponse, error) {
		epoch, err := s.RotateEpoch(ctx, a)
		return epochResponse{epoch}, err
	})
	pruneBackups = newRoute("PruneBackups", "/v1/backups/prune", func(s admin.ServiceWriter, ctx context.Context, q pruneRequest) ([]backup.Decision, error) {
		return s.PruneBackups(ctx, q.DryRun, q.Action)
	}).withoutTimeout()
)

// The routes of the optional interfaces.
var (
	reload = newRoute("Reload", "/v1/config/reload", func(s admin.ServiceWriter, ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
		r, ok := s.(admin.Reloader)
		if !ok {
			return admin.ReloadResult{}, fmt.Errorf("%w: this relay cannot reload its configuration", admin.ErrRefused)
		}
		return r.Reload(ctx, a)
	})
	setMaintenance  = newRoute("SetMaintenance", "/v1/maintenance", admin.MaintenanceSetter.SetMaintenance)
	setMove         = newRoute("SetMove", "/v1/move", admin.MoveSetter.SetMove)
	rebuildEvidence = newRoute("RebuildEvidence", "/v1/evidence/rebuild", admin.EvidenceRebuilder.RebuildEvidence)
	replicas        = newRoute("Replicas", "/v1/replicas", withoutArgs(admin.ReplicaLister.Replicas))
	conditions      = newRoute("Conditions", "/v1/conditions", withoutArgs(admin.ConditionLister.Conditions))
	acknowledge     = newRoute("Acknowledge", "/v1/conditions/acknowledge", admin.Acknowledger.Acknowledge)
	traceRoute      = newRoute("Trace", "/v1/trace", admin.Tracer.Trace)
	rejections      = newRoute("Rejections", "/v1/rejections", admin.RejectionLister.Rejections)
	stats           = newRoute("Stats", "/v1/stats", admin.StatsReader.Stats)

	quotas     = newRoute("Quotas", "/v1/quotas", admin.QuotaLister.Quotas)
	setQuota   = newRoute("SetQuota", "/v1/quotas/set", admin.QuotaSetter.SetQuota)
	unsetQuota = newRoute("UnsetQuota", "/v1/quotas/unset", admin.QuotaSetter.UnsetQuota)

	joinRequests = newRoute("JoinRequests", "/v1/enrolments/pending", admin.ApprovalReader.JoinRequests)
	invites      = newRoute("Invites", "/v1/invites", admin.ApprovalReader.Invites)
	approve      = newRoute("Approve", "/v1/enrolments/approve", admin.ApprovalWriter.Approve).withBodyLimit(maxItemsBody)
	reject       = newRoute("Reject", "/v1/enrolments/reject", admin.ApprovalWriter.Reject)
	createInvite = newRoute("CreateInvite", "/v1/invites/create", admin.ApprovalWriter.CreateInvite)
	revokeInvite = newRoute("RevokeInvite", "/v1/invites/revoke", admin.ApprovalWriter.RevokeInvite)

	accounts = newRoute("Accounts", "/v1/accounts", admin.AccountReader.Accounts)
	account  = newRoute("Account", "/v1/account", func(s admin.AccountReader, ctx context.Context, q accountQuery) (admin.Account, error) {
		return s.Account(ctx, q.Account)
	})
	blockAccount   = newRoute("BlockAccount", "/v1/accounts/block", admin.AccountWriter.BlockAccount)
	unblockAccount = newRoute("UnblockAccount", "/v1/accounts/unblock", admin.AccountWriter.UnblockAccount)
	purgeAccount   = newRoute("PurgeAccount", "/v1/accounts/purge", admin.AccountWriter.PurgeAccount)
	forget         = newRoute("Forget", "/v1/forget", admin.Forgetter.Forget)
	revokeStolen   = newRoute("RevokeStolen", "/v1/revoke-stolen", admin.StolenRevoker.RevokeStolen)
)
