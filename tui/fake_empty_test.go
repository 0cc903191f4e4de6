package tui

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// The fakeService has no data for these reads.

func (*fakeService) Accounts(context.Context, admin.AccountFilter) (none admin.Page[admin.Account], _ error) {
	return none, nil
}

func (*fakeService) JoinRequests(context.Context, admin.JoinFilter) (none admin.Page[relay.JoinRequest], _ error) {
	return none, nil
}

func (*fakeService) Invites(context.Context, admin.Paging) (none admin.Page[relay.Invite], _ error) {
	return none, nil
}

func (*fakeService) Messages(context.Context, admin.MessageFilter) (none admin.Page[admin.TracedItem], _ error) {
	return none, nil
}

func (*fakeService) Rejections(context.Context, admin.RejectionFilter) (none admin.Page[admin.Rejection], _ error) {
	return none, nil
}

func (*fakeService) Tokens(context.Context, admin.Paging) (none admin.Page[relay.AdminToken], _ error) {
	return none, nil
}

func (*fakeService) Quotas(context.Context, relay.QuotaSubject) (none admin.Quotas, _ error) {
	return none, nil
}

func (*fakeService) Trace(context.Context, admin.TraceQuery) (none admin.Trace, _ error) {
	return none, nil
}

func (*fakeService) Diagnostics(context.Context, admin.Action) (none admin.Diagnostics, _ error) {
	return none, nil
}

func (*fakeService) Conditions(context.Context) (none []admin.Condition, _ error) {
	return none, nil
}

func (*fakeService) Replicas(context.Context) (none []admin.Replica, _ error) {
	return none, nil
}

func (*fakeService) ReplacedStores(context.Context) (none []backup.ReplacedStore, _ error) {
	return none, nil
}

func (*fakeService) Stats(context.Context, admin.StatsFilter) (none relay.StatsReport, _ error) {
	return none, nil
}

// ChangeMailBatch fails, also as a dry run.
func (*fakeService) ChangeMailBatch(context.Context, admin.MailBatchAction) (relay.MailBatch, error) {
	return relay.MailBatch{}, errkind.ErrRefused
}
