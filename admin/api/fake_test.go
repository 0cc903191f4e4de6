package api

import (
	"context"
	"encoding/json"
	"io"
	"reflect"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// fake is an admin.API that records its last call. It returns err, or values with every field set.
type fake struct {
	mu   sync.Mutex
	call string
	args []any
	err  error
	hook func(ctx context.Context) // runs inside each call
}

// lastCall returns the last call and forgets it.
func (f *fake) lastCall() (call string, args []any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	call, args = f.call, f.args
	f.call, f.args = "", nil
	return call, args
}

func (f *fake) failWith(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fake) respond[A any](ctx context.Context, call string, args ...any) (a A, err error) {
	f.mu.Lock()
	f.call, f.args, err = call, args, f.err
	f.mu.Unlock()
	if f.hook != nil {
		f.hook(ctx)
	}
	if err == nil {
		a = filled(reflect.TypeFor[A]()).Interface().(A)
	}
	return a, err
}

func (f *fake) Status(ctx context.Context) (admin.Status, error) {
	return f.respond[admin.Status](ctx, "Status")
}

func (f *fake) Overview(ctx context.Context) (admin.Overview, error) {
	return f.respond[admin.Overview](ctx, "Overview")
}

func (f *fake) Log(ctx context.Context, q admin.LogFilter) ([]admin.LogEntry, error) {
	return f.respond[[]admin.LogEntry](ctx, "Log", q)
}

func (f *fake) RotateEpoch(ctx context.Context, a admin.Action) (string, error) {
	return f.respond[string](ctx, "RotateEpoch", a)
}

func (f *fake) Queues(ctx context.Context, q admin.QueueFilter) (admin.Page[admin.Queue], error) {
	return f.respond[admin.Page[admin.Queue]](ctx, "Queues", q)
}

func (f *fake) Shares(ctx context.Context, q admin.ShareFilter) (admin.Page[admin.Share], error) {
	return f.respond[admin.Page[admin.Share]](ctx, "Shares", q)
}

func (f *fake) Items(ctx context.Context, q admin.ItemFilter) (admin.Page[admin.Item], error) {
	return f.respond[admin.Page[admin.Item]](ctx, "Items", q)
}

func (f *fake) Item(ctx context.Context, ref relay.ItemRef) (admin.Item, error) {
	return f.respond[admin.Item](ctx, "Item", ref)
}

func (f *fake) Enrolments(ctx context.Context, q admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	return f.respond[admin.Page[admin.Enrolment]](ctx, "Enrolments", q)
}

func (f *fake) Enrolment(ctx context.Context, key wire.PublicKey) (admin.Enrolment, error) {
	return f.respond[admin.Enrolment](ctx, "Enrolment", key)
}

func (f *fake) Resolve(ctx context.Context, text string) ([]admin.Enrolment, error) {
	return f.respond[[]admin.Enrolment](ctx, "Resolve", text)
}

func (f *fake) SenderLists(ctx context.Context, p admin.Paging) (admin.Page[admin.SenderList], error) {
	return f.respond[admin.Page[admin.SenderList]](ctx, "SenderLists", p)
}

func (f *fake) SenderList(ctx context.Context, key wire.PublicKey) (admin.SenderList, error) {
	return f.respond[admin.SenderList](ctx, "SenderList", key)
}

func (f *fake) Denials(ctx context.Context, q admin.DenialFilter) (admin.Page[admin.Denial], error) {
	return f.respond[admin.Page[admin.Denial]](ctx, "Denials", q)
}

func (f *fake) Quarantine(ctx context.Context, q admin.QuarantineFilter) (admin.Page[admin.Quarantined], error) {
	return f.respond[admin.Page[admin.Quarantined]](ctx, "Quarantine", q)
}

func (f *fake) Deliveries(ctx context.Context, q admin.DeliveryFilter) (admin.Page[admin.Delivery], error) {
	return f.respond[admin.Page[admin.Delivery]](ctx, "Deliveries", q)
}

func (f *fake) Delivery(ctx context.Context, id string) (admin.Delivery, error) {
	return f.respond[admin.Delivery](ctx, "Delivery", id)
}

func (f *fake) Hold(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return f.respond[admin.ItemResult](ctx, "Hold", a)
}

func (f *fake) Release(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return f.respond[admin.ItemResult](ctx, "Release", a)
}

func (f *fake) Discard(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return f.respond[admin.ItemResult](ctx, "Discard", a)
}

func (f *fake) Dismiss(ctx context.Context, a admin.DismissAction) (admin.DismissResult, error) {
	return f.respond[admin.DismissResult](ctx, "Dismiss", a)
}

func (f *fake) Revoke(ctx context.Context, a admin.HostAction) (admin.HostResult, error) {
	return f.respond[admin.HostResult](ctx, "Revoke", a)
}

func (f *fake) Block(ctx context.Context, a admin.BlockAction) (admin.HostResult, error) {
	return f.respond[admin.HostResult](ctx, "Block", a)
}

func (f *fake) Deny(ctx context.Context, a admin.DenyAction) (admin.DenyResult, error) {
	return f.respond[admin.DenyResult](ctx, "Deny", a)
}

func (f *fake) Unblock(ctx context.Context, a admin.UnblockAction) (admin.Denial, error) {
	return f.respond[admin.Denial](ctx, "Unblock", a)
}

func (f *fake) ResolveDelivery(ctx context.Context, a admin.DeliveryAction) (admin.DeliveryResult, error) {
	return f.respond[admin.DeliveryResult](ctx, "ResolveDelivery", a)
}

func (f *fake) TestChannel(ctx context.Context, a admin.ChannelAction) (admin.DeliveryResult, error) {
	return f.respond[admin.DeliveryResult](ctx, "TestChannel", a)
}

func (f *fake) Jobs(ctx context.Context) ([]jobs.State, error) {
	return f.respond[[]jobs.State](ctx, "Jobs")
}

func (f *fake) Runs(ctx context.Context, q admin.RunFilter) ([]jobs.Run, error) {
	return f.respond[[]jobs.Run](ctx, "Runs", q)
}

func (f *fake) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	return f.respond[jobs.Run](ctx, "StartJob", q)
}

func (f *fake) Run(ctx context.Context, id int64) (jobs.Run, error) {
	return f.respond[jobs.Run](ctx, "Run", id)
}

func (f *fake) Backups(ctx context.Context) ([]backup.Entry, error) {
	return f.respond[[]backup.Entry](ctx, "Backups")
}

func (f *fake) PruneBackups(ctx context.Context, dryRun bool, a admin.Action) ([]backup.Decision, error) {
	return f.respond[[]backup.Decision](ctx, "PruneBackups", dryRun, a)
}

// filled returns a value of type t with every JSON field set.
func filled(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	switch {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2026, 10, 2, 12, 0, 0, 5e6, time.UTC)))
		return v
	case t == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte(`{"n":"<&>"}`))
		return v
	}
	switch t.Kind() {
	case reflect.String:
		v.SetString("a text of\nwide 字 & <marks>")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int32, reflect.Int64:
		v.SetInt(1<<31 - 1)
	case reflect.Uint8:
		v.SetUint(7)
	case reflect.Uint, reflect.Uint32, reflect.Uint64:
		v.SetUint(1<<32 - 1)
	case reflect.Float64:
		v.SetFloat(0.25)
	case reflect.Pointer:
		v.Set(filled(t.Elem()).Addr())
	case reflect.Slice:
		v.Set(reflect.Append(v, filled(t.Elem())))
	case reflect.Array:
		for i := range v.Len() {
			v.Index(i).Set(filled(t.Elem()))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(filled(t.Key()), filled(t.Elem()))
	case reflect.Struct:
		for i := range t.NumField() {
			if f := t.Field(i); f.IsExported() && f.Tag.Get("json") != "-" {
				v.Field(i).Set(filled(f.Type))
			}
		}
	default:
		panic("what is a " + t.String() + "?")
	}
	return v
}

func (f *fake) Reload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return f.respond[admin.ReloadResult](ctx, "Reload", a)
}

func (f *fake) Evidence(ctx context.Context, p admin.Paging) (admin.Page[evidence.Row], error) {
	return f.respond[admin.Page[evidence.Row]](ctx, "Evidence", p)
}

func (f *fake) ResolveEvidence(ctx context.Context, a admin.EvidenceAction) (admin.EvidenceResult, error) {
	return f.respond[admin.EvidenceResult](ctx, "ResolveEvidence", a)
}

func (f *fake) Conditions(ctx context.Context) ([]admin.Condition, error) {
	return f.respond[[]admin.Condition](ctx, "Conditions")
}

func (f *fake) Stats(ctx context.Context, q admin.StatsFilter) (relay.StatsReport, error) {
	return f.respond[relay.StatsReport](ctx, "Stats", q)
}

func (f *fake) Replicas(ctx context.Context) ([]admin.Replica, error) {
	return f.respond[[]admin.Replica](ctx, "Replicas")
}

func (f *fake) Messages(ctx context.Context, q admin.MessageFilter) (admin.Page[admin.TracedItem], error) {
	return f.respond[admin.Page[admin.TracedItem]](ctx, "Messages", q)
}

func (f *fake) Trace(ctx context.Context, q admin.TraceQuery) (admin.Trace, error) {
	return f.respond[admin.Trace](ctx, "Trace", q)
}

func (f *fake) Rejections(ctx context.Context, q admin.RejectionFilter) (admin.Page[admin.Rejection], error) {
	return f.respond[admin.Page[admin.Rejection]](ctx, "Rejections", q)
}

func (f *fake) Quotas(ctx context.Context, s relay.QuotaSubject) (admin.Quotas, error) {
	return f.respond[admin.Quotas](ctx, "Quotas", s)
}

func (f *fake) JoinRequests(ctx context.Context, q admin.JoinFilter) (admin.Page[relay.JoinRequest], error) {
	return f.respond[admin.Page[relay.JoinRequest]](ctx, "JoinRequests", q)
}

func (f *fake) Invites(ctx context.Context, p admin.Paging) (admin.Page[relay.Invite], error) {
	return f.respond[admin.Page[relay.Invite]](ctx, "Invites", p)
}

func (f *fake) Accounts(ctx context.Context, q admin.AccountFilter) (admin.Page[admin.Account], error) {
	return f.respond[admin.Page[admin.Account]](ctx, "Accounts", q)
}

func (f *fake) Account(ctx context.Context, name string) (admin.Account, error) {
	return f.respond[admin.Account](ctx, "Account", name)
}

func (f *fake) Tokens(ctx context.Context, p admin.Paging) (admin.Page[relay.AdminToken], error) {
	return f.respond[admin.Page[relay.AdminToken]](ctx, "Tokens", p)
}

func (f *fake) ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error) {
	return f.respond[[]backup.ReplacedStore](ctx, "ReplacedStores")
}

func (f *fake) RestoreState(ctx context.Context, id string) (admin.RestoreState, error) {
	return f.respond[admin.RestoreState](ctx, "RestoreState", id)
}

func (f *fake) PlanEpoch(ctx context.Context, a admin.Action) (admin.Plan, error) {
	return f.respond[admin.Plan](ctx, "PlanEpoch", a)
}

func (f *fake) PlanReload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return f.respond[admin.ReloadResult](ctx, "PlanReload", a)
}

func (f *fake) SetMaintenance(ctx context.Context, a admin.MaintenanceAction) (admin.MaintenanceResult, error) {
	return f.respond[admin.MaintenanceResult](ctx, "SetMaintenance", a)
}

func (f *fake) SetMove(ctx context.Context, a admin.MoveAction) (admin.MoveResult, error) {
	return f.respond[admin.MoveResult](ctx, "SetMove", a)
}

func (f *fake) Acknowledge(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return f.respond[admin.AcknowledgeResult](ctx, "Acknowledge", a)
}

func (f *fake) Diagnostics(ctx context.Context, a admin.Action) (admin.Diagnostics, error) {
	return f.respond[admin.Diagnostics](ctx, "Diagnostics", a)
}

func (f *fake) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	return f.respond[relay.MailBatch](ctx, "ChangeMailBatch", a)
}

func (f *fake) SetWatch(ctx context.Context, a admin.WatchAction) (admin.HostResult, error) {
	return f.respond[admin.HostResult](ctx, "SetWatch", a)
}

func (f *fake) SetQuota(ctx context.Context, a admin.SetQuotaAction) (admin.QuotaResult, error) {
	return f.respond[admin.QuotaResult](ctx, "SetQuota", a)
}

func (f *fake) UnsetQuota(ctx context.Context, a admin.QuotaAction) (admin.QuotaResult, error) {
	return f.respond[admin.QuotaResult](ctx, "UnsetQuota", a)
}

func (f *fake) Approve(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return f.respond[admin.ApprovalResult](ctx, "Approve", a)
}

func (f *fake) Reject(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return f.respond[admin.ApprovalResult](ctx, "Reject", a)
}

func (f *fake) CreateInvite(ctx context.Context, a admin.CreateInviteAction) (admin.InviteResult, error) {
	return f.respond[admin.InviteResult](ctx, "CreateInvite", a)
}

func (f *fake) RevokeInvite(ctx context.Context, a admin.RevokeInviteAction) (admin.InviteResult, error) {
	return f.respond[admin.InviteResult](ctx, "RevokeInvite", a)
}

func (f *fake) RevokeStolen(ctx context.Context, a admin.HostAction) (admin.StolenResult, error) {
	return f.respond[admin.StolenResult](ctx, "RevokeStolen", a)
}

func (f *fake) Forget(ctx context.Context, a admin.ForgetAction) (admin.HostsResult, error) {
	return f.respond[admin.HostsResult](ctx, "Forget", a)
}

func (f *fake) BlockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return f.respond[admin.AccountResult](ctx, "BlockAccount", a)
}

func (f *fake) UnblockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return f.respond[admin.AccountResult](ctx, "UnblockAccount", a)
}

func (f *fake) PurgeAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return f.respond[admin.AccountResult](ctx, "PurgeAccount", a)
}

func (f *fake) CreateToken(ctx context.Context, a admin.CreateTokenAction) (admin.TokenResult, error) {
	return f.respond[admin.TokenResult](ctx, "CreateToken", a)
}

func (f *fake) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	return f.respond[admin.TokenResult](ctx, "RevokeToken", a)
}

func (f *fake) RebuildEvidence(ctx context.Context, a admin.RebuildAction) (admin.RebuildResult, error) {
	return f.respond[admin.RebuildResult](ctx, "RebuildEvidence", a)
}

func (f *fake) PlanJob(ctx context.Context, q jobs.Request) (admin.Plan, error) {
	return f.respond[admin.Plan](ctx, "PlanJob", q)
}

func (f *fake) PruneOldKeys(ctx context.Context, a admin.PruneOldKeysAction) (admin.OldKeysResult, error) {
	return f.respond[admin.OldKeysResult](ctx, "PruneOldKeys", a)
}

func (f *fake) RemoveBackups(ctx context.Context, a admin.RemoveBackupsAction) ([]backup.Decision, error) {
	return f.respond[[]backup.Decision](ctx, "RemoveBackups", a)
}

func (f *fake) PruneReplaced(ctx context.Context, a admin.PruneReplacedAction) ([]backup.Decision, error) {
	return f.respond[[]backup.Decision](ctx, "PruneReplaced", a)
}

func (f *fake) BeginUpload(ctx context.Context, a admin.UploadAction) (admin.Upload, error) {
	return f.respond[admin.Upload](ctx, "BeginUpload", a)
}

func (f *fake) PlanRestore(ctx context.Context, a admin.RestoreAction) (admin.RestoreState, error) {
	return f.respond[admin.RestoreState](ctx, "PlanRestore", a)
}

func (f *fake) ConfirmRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return f.respond[admin.RestoreState](ctx, "ConfirmRestore", a)
}

func (f *fake) CancelRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return f.respond[admin.RestoreState](ctx, "CancelRestore", a)
}

func (f *fake) DownloadBackup(ctx context.Context, a admin.DownloadAction, _ io.Writer) error {
	_, err := f.respond[bool](ctx, "DownloadBackup", a)
	return err
}

func (f *fake) WriteUpload(ctx context.Context, p admin.UploadPart, _ io.Reader) (admin.Upload, error) {
	return f.respond[admin.Upload](ctx, "WriteUpload", p)
}
