package admin

import (
	"context"
	"io"

	"github.com/agentmbx/agentmbx/admin/internal/sealed"
	"github.com/agentmbx/agentmbx/backup"
)

// API has every admin call. [Local] and the client in package admin/api implement it, and
// [AsAPI] adapts any other [Service].
//
// API gains methods with each release, so do not implement it in another program. Implement
// Service and the optional interfaces instead, or embed an API to replace some of its calls.
type API interface {
	APIReader
	APIWriter
}

// APIReader has the calls of [API] that change nothing. Read-only callers may use every one of
// them, and nothing else.
type APIReader interface {
	sealed.Interface
	ServiceReader
	AccountReader
	ApprovalReader
	ConditionLister
	MessageLister
	QuotaLister
	RejectionLister
	ReplicaLister
	RestoreReader
	StatsReader
	TokenLister
	Tracer

	// ReplacedStores lists the stores that restores and migrations have left on this process's
	// disk, newest first.
	ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error)
}

// APIWriter has the calls of [API] that require full access. That includes dry runs, and reads
// of data that read-only callers must not see.
type APIWriter interface {
	sealed.Interface
	ServiceWriter
	AccountWriter
	Acknowledger
	ApprovalWriter
	Diagnoser
	Downloader
	EvidenceRebuilder
	Forgetter
	MaintenanceSetter
	MoveSetter
	Planner
	QuotaSetter
	Reloader
	RestoreWriter
	SenderMailWriter
	StolenRevoker
	TokenWriter

	// RemoveBackups removes backups from the backup folder. It refuses the newest good one, and any in use.
	RemoveBackups(ctx context.Context, a RemoveBackupsAction) ([]backup.Decision, error)
	// PruneReplaced removes replaced stores, except one that a pending restore needs.
	PruneReplaced(ctx context.Context, a PruneReplacedAction) ([]backup.Decision, error)

	// BeginUpload prepares to receive a backup for a restore or a drill, or returns the state of
	// an upload of the same file. It refuses a file that does not fit. workflow.Upload makes the
	// calls in order.
	BeginUpload(ctx context.Context, a UploadAction) (Upload, error)
	// WriteUpload stores a part of an upload. It keeps what has arrived of a part that is cut short,
	// and ignores bytes that it already has. It returns ErrNotFound if the upload must begin again.
	WriteUpload(ctx context.Context, p UploadPart, content io.Reader) (Upload, error)
}

// seal is embedded by the implementations of API. The alias keeps the field private.
type seal = sealed.Marker

// AsAPI returns s with every call. It returns s itself if that is already an API. Otherwise, a
// call that s lacks returns ErrRefused, as does every write if s is from [ReadOnly].
func AsAPI(s Service) API {
	if all, ok := s.(API); ok {
		return all
	}
	return adapted{asAPIReader(s), writeFallback{s}}
}
