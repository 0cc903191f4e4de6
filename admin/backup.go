package admin

import (
	"context"
	"io"
	"time"

	"github.com/agentmbx/agentmbx/backup"
)

// BackupReader has the reads that concern backups.
type BackupReader interface {
	// Backups lists the backups in the folder, then those in the bucket, each newest
	// first. Those from before a rekey follow, and have FormerKey.
	Backups(ctx context.Context) ([]backup.Entry, error)
	// ReplacedStores lists the stores that restores and migrations have left on this process's
	// disk, newest first.
	ReplacedStores(ctx context.Context) ([]backup.ReplacedStore, error)
}

// BackupWriter has the writes that concern backups.
type BackupWriter interface {
	// PruneBackups removes the backups that retention does not keep. With dryRun, it
	// only reports them.
	PruneBackups(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error)
	// RemoveBackups removes backups from the backup folder. It refuses the newest good one, and any in use.
	RemoveBackups(ctx context.Context, a RemoveBackupsAction) ([]backup.Decision, error)
	// PruneReplaced removes replaced stores, except one that a pending restore needs.
	PruneReplaced(ctx context.Context, a PruneReplacedAction) ([]backup.Decision, error)
	// PruneOldKeys deletes the backups that old keys protect, in the backup folder and the bucket. It returns
	// errkind.ErrRefused unless a backup under the current keys has passed a drill. If it cannot delete a
	// backup, it returns a decision without Remove instead of an error.
	PruneOldKeys(ctx context.Context, a PruneOldKeysAction) (OldKeysResult, error)
	// DownloadBackup writes a backup to w as it is stored. The caller compares it with the size and
	// SHA-256 that Backups lists. It is no read, because a backup has every host's sealed mail and metadata.
	DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error
}

// DownloadAction selects a backup to download.
type DownloadAction struct {
	Action
	Name string `json:"name"` // see restore.Find
	// Offset skips that many bytes, to continue an interrupted download. Compare the result with
	// the manifest's SHA-256.
	Offset int64 `json:"offset,omitempty"`
	// RefusePlain refuses an unencrypted backup if the relay encrypts its backups.
	RefusePlain bool `json:"refuse_plain,omitempty"`
}

// RemoveBackupsAction selects backups in the backup folder by their file names.
type RemoveBackupsAction struct {
	Action
	Names  []string `json:"names"`
	DryRun bool     `json:"dry_run,omitempty"`
}

// PruneReplacedAction selects the replaced stores to remove.
type PruneReplacedAction struct {
	Action
	// Names are the file names of ReplacedStores, so that a store which was replaced since that
	// call stays. Any other name is ignored.
	Names  []string `json:"names"`
	DryRun bool     `json:"dry_run,omitempty"`
}

// PruneOldKeysAction selects the backups of old keys to delete.
type PruneOldKeysAction struct {
	Action
	// Paths are those that a dry run has listed and the operator has confirmed. No other backup is deleted.
	Paths []string `json:"paths,omitempty"`
	// Identity is the text of an age identity file. It shows the keys of backups from before 0.13.0, if
	// the relay's own identities do not. It is neither stored nor logged.
	Identity string `json:"identity,omitempty"`
	DryRun   bool   `json:"dry_run,omitempty"`
}

// OldKeysResult is the result of PruneOldKeys.
type OldKeysResult struct {
	// Decisions has each copy that old keys protect or may protect, and each place that could not be listed.
	Decisions []backup.Decision `json:"decisions"`
	// Drilled is the path or URL of the backup under the current keys that has passed a drill.
	Drilled string `json:"drilled"`
	// Notes name other files that old keys may protect, and that the action leaves alone.
	Notes []string `json:"notes,omitempty"`
}

// BackupArgs are the arguments of [JobBackup] and [JobBackupFile]. File is an absolute
// path for JobBackupFile, and empty for JobBackup. Redact omits mail, alerts and alert
// deliveries; with it, JobBackup runs as JobBackupFile in the store's folder.
type BackupArgs struct {
	File   string `json:"file,omitempty"`
	Plain  bool   `json:"plain,omitempty"` // do not encrypt, even if the settings or the store require it
	Redact bool   `json:"redact,omitempty"`
	// TakeOver makes this relay the one that a recovery restores, if two have used the
	// bucket. It applies only to JobBackup.
	TakeOver bool `json:"take_over,omitempty"`
}

// DrillArgs are the arguments of [JobDrill] and [JobDrillFile]. File is as in
// [VerifyArgs] for JobDrillFile. It is empty for JobDrill, which uses the
// newest verified backup, off-site if there is a bucket. Identity is the path of an age
// identity file, whose content may be sent in [jobs.Request.Secret] instead of being read.
// Upload, only for JobDrillFile, is the ID of a complete [Upload] to use instead of File.
type DrillArgs struct {
	File     string `json:"file"`
	Identity string `json:"identity"`
	Upload   string `json:"upload,omitempty"`
}

// VerifyArgs are the arguments of [JobVerify]. File is the name of a backup,
// restore.Latest, an absolute path or an s3:// URL. Identity is the path of an age
// identity file.
type VerifyArgs struct {
	File     string `json:"file"`
	Identity string `json:"identity"`
}

// OffsiteStatus is the state of the bucket at the last contact.
type OffsiteStatus struct {
	URL       string        `json:"url"`
	CheckedAt time.Time     `json:"checked_at,omitzero"` // the last successful listing
	Backups   int           `json:"backups"`             // verified ones of this store
	Backup    *backup.Entry `json:"backup"`              // the newest of them, or nil
	// RevocationsAt is when the current revocation record was uploaded.
	RevocationsAt time.Time `json:"revocations_at,omitzero"`
	// Lag is the age, in seconds, of the oldest revocation, denial or key rotation
	// that is not in the bucket, or 0 if all are.
	Lag   float64 `json:"revocation_lag_seconds"`
	Error string  `json:"error,omitempty"`
	// Mail is nil with PostgreSQL, if the relay is not running, and before version 0.12.0.
	Mail *OffsiteMailStatus `json:"waiting_mail,omitempty"`
}

// OffsiteMailStatus is the state of the bucket's copy of the waiting mail.
type OffsiteMailStatus struct {
	On bool `json:"on"`
	// Through is a time before which all the waiting messages were copied. It is zero until the relay
	// has uploaded the mail from before its start, and while the bucket does not list all of it.
	Through time.Time `json:"copied_through,omitzero"`
	// Lag is how long ago that was, in seconds, or how long the relay has run. It is 0 while the only
	// mail that the bucket lacks is waiting for the next regular upload.
	Lag   float64 `json:"lag_seconds"`
	Error string  `json:"error,omitempty"`
}

func (readOnly) PruneBackups(context.Context, bool, Action) ([]backup.Decision, error) {
	return nil, refuseWrite("prune backups")
}

func (readOnly) RemoveBackups(context.Context, RemoveBackupsAction) ([]backup.Decision, error) {
	return nil, refuseWrite("remove backups")
}

func (readOnly) PruneReplaced(context.Context, PruneReplacedAction) ([]backup.Decision, error) {
	return nil, refuseWrite("remove replaced stores")
}

func (readOnly) PruneOldKeys(context.Context, PruneOldKeysAction) (OldKeysResult, error) {
	return OldKeysResult{}, refuseWrite("delete the backups of old keys")
}

func (readOnly) DownloadBackup(context.Context, DownloadAction, io.Writer) error {
	return refuseWrite("download a backup")
}
