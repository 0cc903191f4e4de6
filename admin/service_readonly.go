package admin

import (
	"context"
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
)

// ReadOnly returns a Service that passes reads to s and refuses every change, including
// dry runs, with ErrRefused. Use [AsAPI] on the result for the calls that Service lacks.
func ReadOnly(s Service) Service {
	if _, ok := s.(readOnly); ok {
		return s
	}
	return readOnly{asAPIReader(s)}
}

// readOnly holds only the reads of a Service, so it cannot forward a write. The methods
// below supply the text of each refusal.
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

func (readOnly) Revoke(context.Context, HostAction) (HostResult, error) {
	return HostResult{}, refuseWrite("revoke a host")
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

func (readOnly) ResolveDelivery(context.Context, DeliveryAction) (DeliveryResult, error) {
	return DeliveryResult{}, refuseWrite("resolve a delivery")
}

func (readOnly) TestChannel(context.Context, ChannelAction) (DeliveryResult, error) {
	return DeliveryResult{}, refuseWrite("test a channel")
}

func (readOnly) ResolveEvidence(context.Context, EvidenceAction) (EvidenceResult, error) {
	return EvidenceResult{}, refuseWrite("resolve evidence")
}

func (readOnly) StartJob(context.Context, jobs.Request) (jobs.Run, error) {
	return jobs.Run{}, refuseWrite("start a job")
}

func (readOnly) PruneBackups(context.Context, bool, Action) ([]backup.Decision, error) {
	return nil, refuseWrite("prune backups")
}

func (readOnly) Reload(context.Context, Action) (ReloadResult, error) {
	return ReloadResult{}, refuseWrite("reload the configuration")
}

func (readOnly) DownloadBackup(context.Context, DownloadAction, io.Writer) error {
	return refuseWrite("download a backup")
}
