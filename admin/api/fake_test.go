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

func respond[A any](ctx context.Context, f *fake, call string, args ...any) (a A, err error) {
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
	return respond[admin.Status](ctx, f, "Status")
}

func (f *fake) Overview(ctx context.Context) (admin.Overview, error) {
	return respond[admin.Overview](ctx, f, "Overview")
}

func (f *fake) Log(ctx context.Context, q admin.LogFilter) ([]admin.LogEntry, error) {
	return respond[[]admin.LogEntry](ctx, f, "Log", q)
}

func (f *fake) RotateEpoch(ctx context.Context, a admin.Action) (string, error) {
	return respond[string](ctx, f, "RotateEpoch", a)
}

func (f *fake) Queues(ctx context.Context, q admin.QueueFilter) (admin.Page[admin.Queue], error) {
	return respond[admin.Page[admin.Queue]](ctx, f, "Queues", q)
}

func (f *fake) Shares(ctx context.Context, q admin.ShareFilter) (admin.Page[admin.Share], error) {
	return respond[admin.Page[admin.Share]](ctx, f, "Shares", q)
}

func (f *fake) Items(ctx context.Context, q admin.ItemFilter) (admin.Page[admin.Item], error) {
	return respond[admin.Page[admin.Item]](ctx, f, "Items", q)
}

func (f *fake) Item(ctx context.Context, ref relay.ItemRef) (admin.Item, error) {
	return respond[admin.Item](ctx, f, "Item", ref)
}

func (f *fake) Enrolments(ctx context.Context, q admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	return respond[admin.Page[admin.Enrolment]](ctx, f, "Enrolments", q)
}

func (f *fake) Enrolment(ctx context.Context, key wire.PublicKey) (admin.Enrolment, error) {
	return respond[admin.Enrolment](ctx, f, "Enrolment", key)
}

func (f *fake) Resolve(ctx context.Context, text string) ([]admin.Enrolment, error) {
	return respond[[]admin.Enrolment](ctx, f, "Resolve", text)
}

func (f *fake) SenderLists(ctx context.Context, p admin.Paging) (admin.Page[admin.SenderList], error) {
	return respond[admin.Page[admin.SenderList]](ctx, f, "SenderLists", p)
}

func (f *fake) SenderList(ctx context.Context, key wire.PublicKey) (admin.SenderList, error) {
	return respond[admin.SenderList](ctx, f, "SenderList", key)
}

func (f *fake) Denials(ctx context.Context, q admin.DenialFilter) (admin.Page[admin.Denial], error) {
	return respond[admin.Page[admin.Denial]](ctx, f, "Denials", q)
}

func (f *fake) Quarantine(ctx context.Context, q admin.QuarantineFilter) (admin.Page[admin.Quarantined], error) {
	return respond[admin.Page[admin.Quarantined]](ctx, f, "Quarantine", q)
}

func (f *fake) Deliveries(ctx context.Context, q admin.DeliveryFilter) (admin.Page[admin.Delivery], error) {
	return respond[admin.Page[admin.Delivery]](ctx, f, "Deliveries", q)
}

func (f *fake) Delivery(ctx context.Context, id string) (admin.Delivery, error) {
	return respond[admin.Delivery](ctx, f, "Delivery", id)
}

func (f *fake) Hold(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return respond[admin.ItemResult](ctx, f, "Hold", a)
}

func (f *fake) Release(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return respond[admin.ItemResult](ctx, f, "Release", a)
}

func (f *fake) Discard(ctx context.Context, a admin.ItemAction) (admin.ItemResult, error) {
	return respond[admin.ItemResult](ctx, f, "Discard", a)
}

func (f *fake) Dismiss(ctx context.Context, a admin.DismissAction) (admin.DismissResult, error) {
	return respond[admin.DismissResult](ctx, f, "Dismiss", a)
}

func (f *fake) Revoke(ctx context.Context, a admin.HostAction) (admin.HostResult, error) {
	return respond[admin.HostResult](ctx, f, "Revoke", a)
}

func (f *fake) Block(ctx context.Context, a admin.BlockAction) (admin.HostResult, error) {
	return respond[admin.HostResult](ctx, f, "Block", a)
}

func (f *fake) Deny(ctx context.Context, a admin.DenyAction) (admin.DenyResult, error) {
	return respond[admin.DenyResult](ctx, f, "Deny", a)
}

func (f *fake) Unblock(ctx context.Context, a admin.UnblockAction) (admin.Denial, error) {
	return respond[admin.Denial](ctx, f, "Unblock", a)
}

func (f *fake) ResolveDelivery(ctx context.Context, a admin.DeliveryAction) (admin.DeliveryResult, error) {
	return respond[admin.DeliveryResult](ctx, f, "ResolveDelivery", a)
}

func (f *fake) TestChannel(ctx context.Context, a admin.ChannelAction) (admin.DeliveryResult, error) {
	return respond[admin.DeliveryResult](ctx, f, "TestChannel", a)
}

func (f *fake) Jobs(ctx context.Context) ([]jobs.State, error) {
	return respond[[]jobs.State](ctx, f, "Jobs")
}

func (f *fake) Runs(ctx context.Context, q admin.RunFilter) ([]jobs.Run, error) {
	return respond[[]jobs.Run](ctx, f, "Runs", q)
}

func (f *fake) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	return respond[jobs.Run](ctx, f, "StartJob", q)
}

func (f *fake) Run(ctx context.Context, id int64) (jobs.Run, error) {
	return respond[jobs.Run](ctx, f, "Run", id)
}

func (f *fake) Backups(ctx context.Context) ([]backup.Entry, error) {
	return respond[[]backup.Entry](ctx, f, "Backups")
}

func (f *fake) PruneBackups(ctx context.Context, dryRun bool, a admin.Action) ([]backup.Decision, error) {
	return respond[[]backup.Decision](ctx, f, "PruneBackups", dryRun, a)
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
	return respond[admin.ReloadResult](ctx, f, "Reload", a)
}

func (f *fake) Evidence(ctx context.Context, p admin.Paging) (admin.Page[evidence.Row], error) {
	return respond[admin.Page[evidence.Row]](ctx, f, "Evidence", p)
}

func (f *fake) ResolveEvidence(ctx context.Context, a admin.EvidenceAction) (admin.EvidenceResult, error) {
	return respond[admin.EvidenceResult](ctx, f, "ResolveEvidence", a)
}

func (f *fake) Conditions(ctx context.Context) ([]admin.Condition, error) {
	return respond[[]admin.Condition](ctx, f, "Conditions")
}

func (f *fake) Stats(ctx context.Context, q admin.StatsFilter) (relay.StatsReport, error) {
	return respond[relay.StatsReport](ctx, f, "Stats", q)
}

func (f *fake) Replicas(ctx context.Context) ([]admin.Replica, error) {
	return respond[[]admin.Replica](ctx, f, "Replicas")
}

func (f *fake) Messages(ctx context.Context, q admin.MessageFilter) (admin.Page[admin.TracedItem], error) {
	return respond[admin.Page[admin.TracedItem]](ctx, f, "Messages", q)
}

func (f *fake) Trace(ctx context.Context, q admin.TraceQuery) (admin.Trace, error) {
	return respond[admin.Trace](ctx, f, "Trace", q)
}

func (f *fake) Rejections(ctx context.Context, q admin.RejectionFilter) (admin.Page[admin.Rejection], error) {
	return respond[admin.Page[admin.Rejection]](ctx, f, "Rejections", q)
}

func (f *fake) Quotas(ctx context.Context, s relay.QuotaSubject) (admin.Quotas, error) {
	return respond[admin.Quotas](ctx, f, "Quotas", s)
}

func (f *fake) JoinRequests(ctx context.Context, q admin.JoinFilter) (admin.Page[relay.JoinRequest], error) {
	return respond[admin.Page[relay.JoinRequest]](ctx, f, "JoinRequests", q)
}

func (f *fake) Invites(ctx context.Context, p admin.Paging) (admin.Page[relay.Invite], error) {
	return respond[admin.Page[relay.Invite]](ctx, f, "Invites", p)
}

func (f *fake) Accounts(ctx context.Context, q admin.AccountFilter) (admin.Page[admin.Account], error) {
	return respond[admin.Page[admin.Account]](ctx, f, "Accounts", q)
}

func (f *fake) Account(ctx context.Context, name string) (admin.Account, error) {
	return respond[admin.Account](ctx, f, "Account", name)
}

func (f *fake) Tokens(ctx context.Context, p admin.Paging) (admin.Page[relay.AdminToken], error) {
	return respond[admin.Page[relay.AdminToken]](ctx, f, "Tokens", p)
}

func (f *fake) ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error) {
	return respond[[]backup.ReplacedStore](ctx, f, "ReplacedStores")
}

func (f *fake) RestoreState(ctx context.Context, id string) (admin.RestoreState, error) {
	return respond[admin.RestoreState](ctx, f, "RestoreState", id)
}

func (f *fake) PlanEpoch(ctx context.Context, a admin.Action) (admin.Plan, error) {
	return respond[admin.Plan](ctx, f, "PlanEpoch", a)
}

func (f *fake) PlanReload(ctx context.Context, a admin.Action) (admin.ReloadResult, error) {
	return respond[admin.ReloadResult](ctx, f, "PlanReload", a)
}

func (f *fake) SetMaintenance(ctx context.Context, a admin.MaintenanceAction) (admin.MaintenanceResult, error) {
	return respond[admin.MaintenanceResult](ctx, f, "SetMaintenance", a)
}

func (f *fake) SetMove(ctx context.Context, a admin.MoveAction) (admin.MoveResult, error) {
	return respond[admin.MoveResult](ctx, f, "SetMove", a)
}

func (f *fake) Acknowledge(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return respond[admin.AcknowledgeResult](ctx, f, "Acknowledge", a)
}

func (f *fake) Diagnostics(ctx context.Context, a admin.Action) (admin.Diagnostics, error) {
	return respond[admin.Diagnostics](ctx, f, "Diagnostics", a)
}

func (f *fake) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	return respond[relay.MailBatch](ctx, f, "ChangeMailBatch", a)
}

func (f *fake) SetQuota(ctx context.Context, a admin.SetQuotaAction) (admin.QuotaResult, error) {
	return respond[admin.QuotaResult](ctx, f, "SetQuota", a)
}

func (f *fake) UnsetQuota(ctx context.Context, a admin.QuotaAction) (admin.QuotaResult, error) {
	return respond[admin.QuotaResult](ctx, f, "UnsetQuota", a)
}

func (f *fake) Approve(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return respond[admin.ApprovalResult](ctx, f, "Approve", a)
}

func (f *fake) Reject(ctx context.Context, a admin.ApprovalAction) (admin.ApprovalResult, error) {
	return respond[admin.ApprovalResult](ctx, f, "Reject", a)
}

func (f *fake) CreateInvite(ctx context.Context, a admin.CreateInviteAction) (admin.InviteResult, error) {
	return respond[admin.InviteResult](ctx, f, "CreateInvite", a)
}

func (f *fake) RevokeInvite(ctx context.Context, a admin.RevokeInviteAction) (admin.InviteResult, error) {
	return respond[admin.InviteResult](ctx, f, "RevokeInvite", a)
}

func (f *fake) RevokeStolen(ctx context.Context, a admin.HostAction) (admin.StolenResult, error) {
	return respond[admin.StolenResult](ctx, f, "RevokeStolen", a)
}

func (f *fake) Forget(ctx context.Context, a admin.ForgetAction) (admin.HostsResult, error) {
	return respond[admin.HostsResult](ctx, f, "Forget", a)
}

func (f *fake) BlockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return respond[admin.AccountResult](ctx, f, "BlockAccount", a)
}

func (f *fake) UnblockAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return respond[admin.AccountResult](ctx, f, "UnblockAccount", a)
}

func (f *fake) PurgeAccount(ctx context.Context, a admin.AccountAction) (admin.AccountResult, error) {
	return respond[admin.AccountResult](ctx, f, "PurgeAccount", a)
}

func (f *fake) CreateToken(ctx context.Context, a admin.CreateTokenAction) (admin.TokenResult, error) {
	return respond[admin.TokenResult](ctx, f, "CreateToken", a)
}

func (f *fake) RevokeToken(ctx context.Context, a admin.RevokeTokenAction) (admin.TokenResult, error) {
	return respond[admin.TokenResult](ctx, f, "RevokeToken", a)
}

func (f *fake) RebuildEvidence(ctx context.Context, a admin.RebuildAction) (admin.RebuildResult, error) {
	return respond[admin.RebuildResult](ctx, f, "RebuildEvidence", a)
}

func (f *fake) PlanJob(ctx context.Context, q jobs.Request) (admin.Plan, error) {
	return respond[admin.Plan](ctx, f, "PlanJob", q)
}

func (f *fake) RemoveBackups(ctx context.Context, a admin.RemoveBackupsAction) ([]backup.Decision, error) {
	return respond[[]backup.Decision](ctx, f, "RemoveBackups", a)
}

func (f *fake) PruneReplaced(ctx context.Context, a admin.PruneReplacedAction) ([]backup.Decision, error) {
	return respond[[]backup.Decision](ctx, f, "PruneReplaced", a)
}

func (f *fake) BeginUpload(ctx context.Context, a admin.UploadAction) (admin.Upload, error) {
	return respond[admin.Upload](ctx, f, "BeginUpload", a)
}

func (f *fake) PlanRestore(ctx context.Context, a admin.RestoreAction) (admin.RestoreState, error) {
	return respond[admin.RestoreState](ctx, f, "PlanRestore", a)
}

func (f *fake) ConfirmRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return respond[admin.RestoreState](ctx, f, "ConfirmRestore", a)
}

func (f *fake) CancelRestore(ctx context.Context, a admin.RestoreDecision) (admin.RestoreState, error) {
	return respond[admin.RestoreState](ctx, f, "CancelRestore", a)
}

func (f *fake) DownloadBackup(ctx context.Context, a admin.DownloadAction, _ io.Writer) error {
	_, err := respond[bool](ctx, f, "DownloadBackup", a)
	return err
}

func (f *fake) WriteUpload(ctx context.Context, p admin.UploadPart, _ io.Reader) (admin.Upload, error) {
	return respond[admin.Upload](ctx, f, "WriteUpload", p)
}
