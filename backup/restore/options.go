package restore

import (
	"cmp"
	"log/slog"
	"os"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures a restore.
type Options struct {
	Catalog // where the store and its backups are
	Target  // the store to replace

	// IsLatest says that the source is what [Latest] resolved to, so that an older backup may take
	// its place. See [MeansLatest].
	IsLatest bool
	// CopyOf, if set, names the source in the receipt, errors and logs, because that is a temporary copy.
	CopyOf string
	// Verified is the result of [backup.Verify] for the source of [File], if the caller has one. The
	// checks are then not repeated; the restore fails unless the file still has the report's hash.
	Verified *backup.Report
	// Checked, if set, lets a restore reuse the checks of its dry run.
	Checked    *backup.CheckCache
	Identities []age.Identity
	// OtherIdentity says that the relay is not configured with Identities, and so cannot merge the
	// waiting mail in the bucket by itself.
	OtherIdentity bool

	// Key is the relay's public key; a backup of another relay is refused. If Key is
	// zero, the current store's key is used, and that store must be readable.
	Key wire.PublicKey
	// KeyLost allows a restore with a zero Key and no readable store. The restored store
	// keeps the backup's key, and must be rekeyed before a relay can serve it.
	KeyLost bool
	// PrivateKey is the private half of Key. It signs failure marks in the bucket, and the expiry
	// notices of a backup from before a rekey.
	PrivateKey wire.PrivateKey
	// FormerKey is the fingerprint of a key that Key replaces, although no store has a record of that.
	FormerKey string

	// DryRun reports what would happen, and leaves the store unchanged.
	DryRun bool
	// IsPlan says that a restore is to follow the dry run, so local copies of backups may be dropped.
	IsPlan bool
	// Force replaces the current store even if it is damaged, or if HadLock is false and a recent
	// heartbeat suggests that a relay is serving it. It also recovers a lost store whose revocation
	// records cannot be read.
	Force bool
	// AtStart says that a relay is waiting to serve. If there is a store, the restore then waits
	// only a limited time for the revocation records.
	AtStart bool
	// Consume, if set, is the value of MBX_RELAY_RESTORE_FROM to record as used.
	Consume string
	// Epoch is the new epoch, which no store may have had. "" means a random one.
	Epoch string

	// Config is the text of the configuration file in use, or "".
	Config string
	// FitsStore reports whether a configuration file may apply in the store's folder. If nil, none does.
	FitsStore func(file []byte) bool
	// RecordsEvidence writes an evidence event even if the restored store records none.
	RecordsEvidence bool

	// ForceHint explains how to set Force, if there is no --force flag.
	ForceHint string
	// KeyLostHint replaces the result of the function [KeyLostHint], if there is no --key-lost flag.
	KeyLostHint string

	Actor    string
	Version  string
	Log      *slog.Logger
	Now      func() time.Time
	Progress func(stage string, done, total int64)
	// Reclaimer drops local copies of backups if the restore lacks space. If nil, none is dropped.
	Reclaimer *backup.Reclaimer
	// Free returns the free bytes on the device of dir. If nil, the system is asked.
	Free func(dir string) (int64, error)

	// onStep is a test hook that is called before and after each step. Its error fails the step.
	onStep func(name string, done bool) error
	link   func(old, new string) error // replaces os.Link in tests
}

func (o *Options) setDefaults() {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Progress == nil {
		o.Progress = func(string, int64, int64) {}
	}
	o.Checked = cmp.Or(o.Checked, new(backup.CheckCache))
	if o.Reclaimer == nil {
		o.Reclaimer = &backup.Reclaimer{Folder: &backup.Folder{StoreDir: o.StoreDir, Free: o.Free, Log: o.Log}}
	}
	if o.Free == nil {
		o.Free = safefile.Free
	}
	if o.link == nil {
		o.link = os.Link
	}
}
