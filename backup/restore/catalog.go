package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Catalog says where a relay's store and backups are. It lists the backups without the store.
type Catalog struct {
	StoreDir  string
	BackupDir string
	BackupURL string // "" if there is no bucket
	S3        offsite.Config
}

const (
	// folderTimeout limits a read of the backup folder, which may hang.
	folderTimeout = 10 * time.Second
	// optionalListTimeout does so if the restore can do without the result.
	optionalListTimeout = 3 * time.Second
)

// Bucket returns the location in BackupURL, and false if there is none.
func (c Catalog) Bucket() (offsite.Location, bool) {
	at, err := offsite.ParseURL(c.BackupURL)
	return at, err == nil
}

// Offsite returns a relay's folder in the bucket, or nil if there is no bucket.
func (c Catalog) Offsite(key wire.PublicKey) *offsite.Folder {
	at, ok := c.Bucket()
	if !ok {
		return nil
	}
	return offsite.NewClient(c.S3).Folder(at, key)
}

// ResolveURL returns the folder that an s3:// URL refers to, and the backup's name if the
// URL has one. The key may be zero.
func (c Catalog) ResolveURL(ctx context.Context, url string, key wire.PublicKey) (*offsite.Folder, string, error) {
	at, err := offsite.ParseURL(url)
	if err != nil {
		return nil, "", errkind.Usage(fmt.Errorf("invalid backup URL: %w", err))
	}
	client := offsite.NewClient(c.S3)
	if err := client.Err(); err != nil {
		return nil, "", errkind.Usage(err)
	}
	return client.Resolve(ctx, at, key)
}

// List lists the backups that are left when the store is gone: those in the backup
// folder, and those of every relay in the bucket. Without a key, the local ones are foreign.
func (c Catalog) List(ctx context.Context, key wire.PublicKey) ([]backup.Entry, error) {
	return c.listAll(ctx, key, nil)
}

// ListAs is like [Catalog.List], but also recognises the backups from before a rekey, if the bucket
// has a record of it. The key may be zero.
func (c Catalog) ListAs(ctx context.Context, key wire.PrivateKey, warn func(string)) ([]backup.Entry, error) {
	list, err := c.List(ctx, key.Public())
	bucket := c.Offsite(key.Public())
	if err != nil || bucket == nil || key.IsZero() || !slices.ContainsFunc(list, func(e backup.Entry) bool { return !e.Ours }) {
		return list, err
	}
	former, err := bucket.FormerKeys(ctx, key)
	if err != nil {
		warn("any backups from before a rekey are listed as another relay's: " + display.OneLine(err))
	}
	if len(former) == 0 {
		return list, nil
	}
	list, err = c.listAll(ctx, key.Public(), former)
	return backup.AdoptFormer(list, former), err
}

func (c Catalog) listAll(ctx context.Context, key wire.PublicKey, former []string) ([]backup.Entry, error) {
	list, err := c.ListFolder(ctx, key)
	at, ok := c.Bucket()
	if err != nil || !ok {
		return list, err
	}
	folders, err := offsite.NewClient(c.S3).Folders(ctx, at)
	if err != nil {
		return nil, err
	}
	for _, f := range folders {
		remote, err := f.ListAll(ctx)
		if err != nil {
			return nil, err
		}
		if slices.Contains(former, f.Fingerprint()) {
			list = append(list, offsite.FormerEntries(remote, time.Now())...)
			continue
		}
		for _, e := range offsite.Entries(remote, time.Now()) {
			if !key.IsZero() && f.Fingerprint() != key.Fingerprint() {
				e.Ours, e.Verified, e.Problem = false, false, "it belongs to another relay, "+f.Fingerprint()
			}
			list = append(list, e)
		}
	}
	return list, nil
}

// ListFolder lists the backups in the backup folder.
func (c Catalog) ListFolder(ctx context.Context, key wire.PublicKey) ([]backup.Entry, error) {
	folder := &backup.Folder{Dir: c.BackupDir, StoreDir: c.StoreDir, Key: key}
	list, err := safefile.Within(folderTimeout, func() ([]backup.Entry, error) { return folder.List(ctx) })
	if errors.Is(err, safefile.ErrNotResponding) {
		err = fmt.Errorf("the backup folder %s %w", c.BackupDir, err)
	}
	return list, err
}

// LocalCandidates returns the relay's backups in the backup folder, newest first. It
// includes those with a failure mark or the wrong size: a restore checks the file itself, and reports it.
func (c Catalog) LocalCandidates(ctx context.Context, key wire.PublicKey, log *slog.Logger) []backup.Entry {
	folder := &backup.Folder{Dir: c.BackupDir, StoreDir: c.StoreDir, Key: key}
	list, err := safefile.Within(optionalListTimeout, func() ([]backup.Entry, error) { return folder.List(ctx) })
	if err != nil {
		log.Warn("cannot list the backup folder; ignoring local backups", "err", err)
	}
	return slices.DeleteFunc(list, func(e backup.Entry) bool {
		if e.Verified || !e.FailedAt.IsZero() {
			return false
		}
		unusable := !e.Ours || !e.Receipt.Verified || !IsFile(e.Path)
		mayBeOurs := e.Ours || e.Receipt.Key().IsZero()
		if unusable && mayBeOurs {
			log.Warn("ignoring a local backup", "backup", e.Path, "problem", e.Problem)
		}
		return unusable
	})
}

// ListFor lists the backups among which to look for name, given the relay's key and the result of
// [ReadLineage]. Either may be zero if it is unknown.
func (c Catalog) ListFor(ctx context.Context, name string, key wire.PublicKey, lineage []byte) ([]backup.Entry, error) {
	if !IsLatest(name) {
		return c.List(ctx, key)
	}
	list, err := c.listOwn(ctx, key, lineage)
	if err != nil {
		return nil, explainUnlisted(err)
	}
	return list, nil
}

func explainUnlisted(err error) error {
	return fmt.Errorf("cannot tell which backup is the latest: %w; name a backup from agentmbx relay backups instead", err)
}

// listOwn lists the backups as the running relay would.
func (c Catalog) listOwn(ctx context.Context, key wire.PublicKey, lineage []byte) (list []backup.Entry, err error) {
	if key.IsZero() {
		if key, err = c.OnlyKey(ctx); err != nil || key.IsZero() {
			return nil, err
		}
	}
	list, err = c.ListFolder(ctx, key)
	bucket := c.Offsite(key)
	if err != nil || bucket == nil {
		return list, err
	}
	bucket.ReadAs(lineage)
	remote, err := bucket.List(ctx)
	return append(list, offsite.Entries(remote, time.Now())...), err
}

// OnlyKey returns the relay key that all backups have, or zero if there is no backup.
func (c Catalog) OnlyKey(ctx context.Context) (key wire.PublicKey, err error) {
	list, err := c.List(ctx, key)
	if err != nil {
		return key, err
	}
	list = slices.DeleteFunc(list, func(e backup.Entry) bool { return e.Receipt.RelayKey == "" })
	if len(list) == 0 {
		return key, nil
	}
	first := list[0].Receipt.RelayKey
	if slices.ContainsFunc(list, func(e backup.Entry) bool { return e.Receipt.RelayKey != first }) {
		return key, errkind.Refused(errors.New("there are backups of several relay keys, and MBX_RELAY_KEY is not set"))
	}
	return wire.ParsePublicKey(first)
}

// CheckFolderHasLast fails if the backup folder lacks the last backup that the store has a record
// of. That is then with another replica, or in a bucket that the settings do not name.
func (c Catalog) CheckFolderHasLast(ctx context.Context, key wire.PublicKey, record []byte) error {
	var last struct {
		TakenAt time.Time `json:"taken_at"`
	}
	if json.Unmarshal(record, &last) != nil || last.TakenAt.IsZero() { // there is none
		return nil
	}
	list, err := c.ListFolder(ctx, key)
	if err != nil || slices.ContainsFunc(list, func(e backup.Entry) bool { return !e.Receipt.At.Before(last.TakenAt) }) {
		return err
	}
	return errkind.NotFound(fmt.Errorf("the latest backup, taken at %s, is not in %s: set MBX_BACKUP_URL and the bucket's credentials, run this command where that backup was taken, or name another",
		display.Time(last.TakenAt), c.BackupDir))
}

// IsFile reports whether path exists and is not a folder.
func IsFile(path string) bool {
	info, err := safefile.Within(folderTimeout, func() (fs.FileInfo, error) { return os.Lstat(path) })
	return err == nil && !info.IsDir()
}
