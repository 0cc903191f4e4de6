package backup

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Source is a store that can be copied while it is in use.
type Source interface {
	Copy(ctx context.Context, path string, o sqlite.CopyOptions) error
	Size(ctx context.Context) (store.Size, error)
}

// Folder manages the directory that holds a relay's backups. A caller that changes it
// must hold the store's lock and the job's lease.
type Folder struct {
	Dir        string          // absolute path of the backup folder
	StoreDir   string          // absolute path of the store's folder
	Key        wire.PublicKey  // the relay's public key
	Keep       int             // see Retention
	Recipients []age.Recipient // empty means no encryption
	// Compress compresses new backups before it encrypts them. It has no effect without Recipients.
	Compress bool
	// KeepAll removes backups only to free disk space. It is for a command that does not
	// know how many the relay keeps.
	KeepAll bool
	// KeepDaily and Zone are as in [Retention].
	KeepDaily int
	Zone      *time.Location
	// Unscheduled sets Manifest.Unscheduled in new backups.
	Unscheduled bool
	// AfterRestore sets Manifest.AfterRestore in new backups, and removes no backup to make space for them.
	AfterRestore bool
	// NewHosts sets Manifest.NewHosts in new backups. Creating and pruning then remove only backups that have it.
	NewHosts bool
	// OlderInBucket is set if the bucket has all the older backups. A backup with AfterRestore then
	// requires less free space, because removing their local copies for mail loses nothing.
	OlderInBucket bool
	// Restoring is the file that the operator is trying to restore, or "". Advice about disk space spares it.
	Restoring string
	// StoreRestored sets Manifest.StoreRestored in new backups.
	StoreRestored time.Time
	// DrillsCopy makes pruning leave space for [Folder.CopyForDrill] if the newest backup is encrypted.
	DrillsCopy bool
	// Redact omits all mail, alerts and alert deliveries from new backups, so that they
	// can be shared. Restoring such a backup brings none of them back.
	Redact bool
	// Config is the relay's configuration file, which encrypted backups include.
	Config  []byte
	Version string
	Log     *slog.Logger
	Now     func() time.Time
	// Free returns the free bytes on the device of dir. If nil, the system is asked.
	Free func(dir string) (int64, error)

	onStep func(name string)       // test hook, called before each step
	unlink func(path string) error // replaces os.Remove in tests
}

func (f *Folder) removeFile(path string) error {
	if f.unlink != nil {
		return f.unlink(path)
	}
	return os.Remove(path)
}

// reachStep calls the test hook, if there is one.
func (f *Folder) reachStep(name string) {
	if f.onStep != nil {
		f.onStep(name)
	}
}

// numberedName matches the names of numbered backups and their manifests.
var numberedName = lazyregexp.New(`^relay-\d{8}T\d{6}Z-(\d{6,15})\.db(\.age)?(\.json)?$`)

// backupName returns the file name of backup number n.
func (f *Folder) backupName(at time.Time, n int64) string {
	name := fmt.Sprintf("relay-%s-%06d.db", at.UTC().Format("20060102T150405Z"), n)
	if len(f.Recipients) > 0 {
		name += ".age"
	}
	return name
}

func (f *Folder) logger() *slog.Logger {
	if f.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return f.Log
}

func (f *Folder) now() time.Time {
	if f.Now == nil {
		return time.Now()
	}
	return f.Now()
}

// numberInName returns the number in a numbered backup's name, or 0 for any other name.
func numberInName(name string) (n int64) {
	if m := numberedName().FindStringSubmatch(name); m != nil {
		n, _ = strconv.ParseInt(m[1], 10, 64) // the pattern matches only digits
	}
	return n
}

// nextNumber returns a number above those of all this relay's backups. It ignores other
// relays' backups and invalid manifests.
func (f *Folder) nextNumber(list []Entry) (int64, error) {
	n, last := int64(0), ""
	for _, e := range list {
		if e.Ours && e.Receipt.N > n {
			n, last = e.Receipt.N, e.Path
		}
	}
	if n >= maxBackupNumber {
		return 0, fmt.Errorf("%w: %s has the highest possible backup number, so no backup can follow it: move it and its manifest out of the folder",
			ErrRefused, last)
	}
	return n + 1, nil
}
