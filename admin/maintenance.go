package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
)

// MaintenanceWriter has the writes that concern the relay as a whole.
type MaintenanceWriter interface {
	// SetMaintenance turns maintenance mode on, which requires a reason, or off.
	SetMaintenance(ctx context.Context, a MaintenanceAction) (MaintenanceResult, error)
	// SetMove announces a URL, which requires a reason, or withdraws the announcement.
	SetMove(ctx context.Context, a MoveAction) (MoveResult, error)
	// Reload reads the configuration again and applies it. If the configuration is
	// invalid, it changes nothing and returns errkind.ErrBadRequest.
	Reload(ctx context.Context, a Action) (ReloadResult, error)
	// PlanReload is the dry run of Reload.
	PlanReload(ctx context.Context, a Action) (ReloadResult, error)
	// RotateEpoch gives the store a new epoch; see relay.Control.RotateEpoch.
	RotateEpoch(ctx context.Context, a Action) (epoch string, err error)
	// PlanEpoch is the dry run of RotateEpoch.
	PlanEpoch(ctx context.Context, a Action) (Plan, error)
}

// MaintenanceAction turns maintenance mode on or off.
type MaintenanceAction struct {
	Action
	On     bool `json:"on"`
	DryRun bool `json:"dry_run,omitempty"`
}

// MaintenanceResult is the state after a MaintenanceAction.
type MaintenanceResult struct {
	Maintenance *relay.Maintenance `json:"maintenance"` // nil if it is off
	Changed     bool               `json:"changed"`
	DryRun      bool               `json:"dry_run,omitempty"`
}

// MoveAction announces URL, or withdraws the announcement if Withdraw is set.
type MoveAction struct {
	Action
	URL      string `json:"url,omitempty"`
	Withdraw bool   `json:"withdraw,omitempty"`
	DryRun   bool   `json:"dry_run,omitempty"`
}

// MoveResult is the state after a MoveAction.
type MoveResult struct {
	Move    *relay.Move `json:"move"` // nil if none is announced
	Changed bool        `json:"changed"`
	DryRun  bool        `json:"dry_run,omitempty"`
	Warning string      `json:"warning,omitempty"` // set if the relay could not reach itself at the URL
}

// ReloadResult lists the keys of changed settings. It never contains their values.
type ReloadResult struct {
	Applied     []string `json:"applied"`
	NeedRestart []string `json:"need_restart"`
	// Warning is set if the reload was applied but is missing from the relay log, did
	// not reach the other replicas, or raised the retention while items are queued.
	Warning string `json:"warning,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"`
	// EarlierExpiry is set if the reload raises the retention, unless the count fails.
	EarlierExpiry *EarlierExpiry `json:"earlier_expiry,omitempty"`
}

// EarlierExpiry counts the queued and held items that a raised retention does not apply to.
type EarlierExpiry struct {
	Items   int64 `json:"items"`
	AtLeast bool  `json:"at_least,omitempty"` // the store has too many items to examine them all
}

func (readOnly) SetMaintenance(context.Context, MaintenanceAction) (MaintenanceResult, error) {
	return MaintenanceResult{}, refuseWrite("change maintenance mode")
}

func (readOnly) SetMove(context.Context, MoveAction) (MoveResult, error) {
	return MoveResult{}, refuseWrite("announce a move")
}

func (readOnly) Reload(context.Context, Action) (ReloadResult, error) {
	return ReloadResult{}, refuseWrite("reload the configuration")
}

func (readOnly) PlanReload(context.Context, Action) (ReloadResult, error) {
	return ReloadResult{}, refuseWrite("reload the configuration")
}

func (readOnly) RotateEpoch(context.Context, Action) (string, error) {
	return "", refuseWrite("rotate the epoch")
}

func (readOnly) PlanEpoch(context.Context, Action) (Plan, error) {
	return Plan{}, refuseWrite("rotate the epoch")
}
