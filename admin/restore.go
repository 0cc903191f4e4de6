package admin

import (
	"context"
	"errors"
	"io"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// RestoreReader has the reads that concern restores and uploads.
type RestoreReader interface {
	// RestoreState follows a restore, also after a crash. It returns errkind.ErrNotFound for a restore that the
	// relay has forgotten, and so will never carry out.
	RestoreState(ctx context.Context, id string) (RestoreState, error)
}

// RestoreWriter has the writes that concern restores and uploads.
type RestoreWriter interface {
	// BeginUpload prepares to receive a backup for a restore or a drill, or returns the state of
	// an upload of the same file. It refuses a file that does not fit. workflow.Upload makes the
	// calls in order.
	BeginUpload(ctx context.Context, a UploadAction) (Upload, error)
	// WriteUpload stores a part of an upload. It keeps what has arrived of a part that is cut short,
	// and ignores bytes that it already has. It returns errkind.ErrNotFound if the upload must begin again.
	WriteUpload(ctx context.Context, p UploadPart, content io.Reader) (Upload, error)
	// PlanRestore begins to fetch and check a backup, and returns at once. The relay restarts to
	// restore it. workflow.Restore makes the calls in order.
	PlanRestore(ctx context.Context, a RestoreAction) (RestoreState, error)
	// ConfirmRestore makes the relay restart and carry out a plan. Repeating it has no effect.
	ConfirmRestore(ctx context.Context, a RestoreDecision) (RestoreState, error)
	// CancelRestore discards a plan, unless it has been confirmed.
	CancelRestore(ctx context.Context, a RestoreDecision) (RestoreState, error)
}

// RestoreAction selects the backup to restore, by one of Name, File and Upload.
type RestoreAction struct {
	Action
	Name string `json:"name,omitempty"` // see restore.Find; or a rollback copy
	// File is any absolute path or s3:// URL. If it is a temporary copy, CopyOf names the
	// original. The admin API accepts them only on its socket.
	File   string `json:"file,omitempty"`
	CopyOf string `json:"copy_of,omitempty"`
	Upload string `json:"upload,omitempty"` // the ID of a complete [Upload]
	// Identity is the content of an age identity file. It is neither stored nor logged.
	Identity string `json:"identity,omitempty"`
	Force    bool   `json:"force,omitempty"`   // replace a damaged store
	DryRun   bool   `json:"dry_run,omitempty"` // the plan cannot be confirmed, and keeps no files
}

// RestoreDecision names the plan to confirm or cancel.
type RestoreDecision struct {
	Action
	ID string `json:"id"`
}

// Values of RestoreState.Phase.
const (
	RestorePlanning   = "planning"
	RestorePlanned    = "planned"
	RestoreRestarting = "restarting"
	RestoreDone       = "done"
	RestoreFailed     = "failed" // the store was not changed
)

// RestoreState is the progress or the outcome of a restore.
type RestoreState struct {
	ID    string `json:"id"` // also the restored store's epoch
	Phase string `json:"phase"`
	// Stage, Done and Total are the progress of planning, and of the work before the restart.
	Stage string `json:"stage,omitempty"`
	Done  int64  `json:"done,omitempty"`
	Total int64  `json:"total,omitempty"`
	// Receipt is the plan and, once the restore is done, its result.
	Receipt *restore.Receipt `json:"receipt,omitempty"`
	// Error and Code say why it failed; see ErrorOfKind.
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`
}

// ErrRestoreReplicas is the refusal to restore a shared store by restarting one replica.
var ErrRestoreReplicas = errkind.Refused(errors.New("a replica cannot restore the database that it shares: " + display.Advice(
	"stop every replica, then on a replica's machine run agentmbx relay restore FILE with MBX_RELAY_DATABASE_URL and without --restart, or start the replicas with MBX_RELAY_RESTORE_FROM",
	"set MBX_RELAY_RESTORE_FROM to the backup's s3:// URL, and follow docs/operate/replicas.md#on-railway")))

// ErrRevokedByRestore is the refusal of a token that a restore has revoked, because neither an
// intact store nor the bucket showed that it was still valid.
var ErrRevokedByRestore = errkind.Refused(errors.New("this admin token is revoked since the restore: create another on the relay's machine with agentmbx relay admin tokens create NAME"))

// UploadAction describes a backup on the caller's machine.
type UploadAction struct {
	Action
	// Name is the file's name without its folder. The relay only displays it.
	Name   string `json:"name"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"` // in lowercase hex
	// Manifest is the content of the backup's manifest, or nil if it has none.
	Manifest []byte `json:"manifest,omitzero"`
	// DryRun says that the upload is for a dry run, so no local copy of a backup is dropped for it.
	DryRun bool `json:"dry_run,omitempty"`
}

// Limits of an upload, in bytes.
const (
	MaxUploadPart     = 8 << 20
	MaxUploadManifest = 64 << 10
)

// UploadPart says where in an upload some bytes belong.
type UploadPart struct {
	ID     string `json:"id"`
	Offset int64  `json:"offset"` // at most Upload.Received
	Bytes  int64  `json:"bytes"`  // at most MaxUploadPart
}

// Upload is the state of an upload. Once it is complete, give its ID as RestoreAction.Upload or
// DrillArgs.Upload. The relay removes the file when that restore or drill has ended.
type Upload struct {
	ID       string `json:"id"`
	Received int64  `json:"received"` // the offset of the next part
}

// ErrPartTooLarge means that a proxy has refused a part of an upload because of its size.
var ErrPartTooLarge = errors.New("a proxy in front of the relay refuses a request of this size")

func (readOnly) BeginUpload(context.Context, UploadAction) (Upload, error) {
	return Upload{}, refuseWrite("upload a backup")
}

func (readOnly) WriteUpload(context.Context, UploadPart, io.Reader) (Upload, error) {
	return Upload{}, refuseWrite("upload a backup")
}

func (readOnly) PlanRestore(context.Context, RestoreAction) (RestoreState, error) {
	return RestoreState{}, refuseWrite("restore the relay")
}

func (readOnly) ConfirmRestore(context.Context, RestoreDecision) (RestoreState, error) {
	return RestoreState{}, refuseWrite("restore the relay")
}

func (readOnly) CancelRestore(context.Context, RestoreDecision) (RestoreState, error) {
	return RestoreState{}, refuseWrite("cancel a restore")
}
