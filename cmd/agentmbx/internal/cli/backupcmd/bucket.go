package backupcmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// owningRelay returns the running relay if source is in its own folder of a bucket. That
// relay has the credentials, and its status should show the result. It also returns a relay that
// lists a file which does not exist here, as one in a container may.
func owningRelay(ctx context.Context, s config.Settings, source string) (*api.Client, bool) {
	c := api.At(s.StoreDir)
	if _, err := os.Lstat(source); err != nil && filepath.IsAbs(source) {
		listed, _ := connect.CanRead(ctx, c, source) // otherwise the caller reports the missing file
		return c, listed
	}
	at, err := offsite.ParseURL(source)
	if err != nil {
		return nil, false
	}
	status, err := c.Status(ctx)
	key, keyErr := wire.ParsePublicKey(status.Key)
	if err != nil || keyErr != nil || status.Offsite == nil {
		return nil, false
	}
	folder, _, err := offsite.NewClient(s.S3).Resolve(ctx, at, key) // sends no request when given a key
	if err == nil && folder.URL() == status.Offsite.URL {
		return c, true
	}
	list, _ := c.Backups(ctx) // after an error, the caller reads the bucket itself
	return c, slices.ContainsFunc(list, func(e backup.Entry) bool { return e.FormerKey && e.Path == source })
}

// findFormerKeys returns the relay's former keys, for a check of the backup at path. It asks the store
// or, if that is lost, the bucket. Without them, only the current key is accepted.
func findFormerKeys(ctx context.Context, e cmdutil.Streams, s config.Settings, current wire.PublicKey, path string) []string {
	if former, err := storage.Locate(s).FormerKeys(ctx, current); err == nil && len(former) > 0 {
		return former
	}
	mayHaveOtherKey := offsite.IsURL(path) && !strings.Contains(path, current.Fingerprint())
	if m, err := backup.ReadManifest(path); err == nil {
		mayHaveOtherKey = m.Key() != current
	}
	bucket := s.Catalog().Offsite(current)
	if !mayHaveOtherKey || bucket == nil || current.IsZero() {
		return nil
	}
	key, err := storage.OptionalKey(s)
	var former []string
	if err == nil && !key.IsZero() {
		former, err = bucket.FormerKeys(ctx, key)
	}
	if err != nil {
		cmdutil.WarnEvenIfQuiet(e, "a backup from before a rekey will count as another relay's: "+display.OneLine(err))
	}
	return former
}

// remoteBackup is a backup that this process reads from a bucket itself.
type remoteBackup struct {
	offsite.Backup
	folder *offsite.Folder
	key    wire.PrivateKey // zero if the relay key is unavailable
}

func findRemote(ctx context.Context, s config.Settings, url string) (b remoteBackup, err error) {
	if b.key, err = storage.OptionalKey(s); err != nil {
		return b, err
	}
	folder, name, err := s.Catalog().ResolveURL(ctx, url, b.key.Public())
	b.folder = folder
	if err == nil {
		b.Backup, err = folder.Find(ctx, name)
	}
	return b, classify.Admin(err)
}

// recordVerification stores the result of a verification in the bucket, or prints why it could not.
func (b remoteBackup) recordVerification(ctx context.Context, e cmdutil.Streams, r backup.Report, verifyErr error) {
	if err := b.folder.Mark(ctx, b.key, b.Backup, r, verifyErr); err != nil {
		e.Advise("agentmbx: warning: the result was not recorded: " + cmdutil.Printable(err.Error()))
	}
}

func (b remoteBackup) scratchFolder(s config.Settings) string {
	return (&backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir}).Scratch(b.Receipt.Sizes().WithDownload().Plain)
}

func verifyRemote(ctx context.Context, e cmdutil.Streams, s config.Settings, url string, options backup.VerifyOptions) (backup.Report, error) {
	b, err := findRemote(ctx, s, url)
	if err != nil {
		return backup.Report{}, err
	}
	options.Scratch = b.scratchFolder(s)
	report, err := b.folder.Verify(ctx, b.Backup, options)
	b.recordVerification(ctx, e, report, err)
	report.MarkCleared = report.Good && b.folder.Cleared(ctx, b.Backup)
	if report.Good && !b.Verified && b.key.IsZero() {
		fmt.Fprintln(e.Err, "agentmbx: warning: the backup stays marked as failed: set MBX_RELAY_KEY and verify it again")
	}
	return report, err
}

func drillRemote(ctx context.Context, e cmdutil.Streams, s config.Settings, o drill.Options, space *backup.Reclaimer) (drill.Receipt, error) {
	b, err := findRemote(ctx, s, o.File)
	if err != nil {
		return drill.Receipt{}, err
	}
	o.File, o.Scratch = "", b.scratchFolder(s)
	if !b.Receipt.Encrypted || len(o.Identities) > 0 { // otherwise it only hashes the object
		space.FreeForWork(ctx, o.Scratch, b.Receipt.Sizes().WithDownload())
	}
	o.Record = func(r backup.Report, err error) error { b.recordVerification(ctx, e, r, err); return nil }
	r, err := drill.RunOffsite(ctx, b.folder, b.Backup, o)
	if err != nil || !r.Passed || r.Source == drill.FromOffsiteHash {
		return r, err
	}
	// Without the store, nothing shows how far that mail lags, so the RPO stays the backup's age.
	reading := time.Now()
	check, _ := drill.CheckOffsiteMail(ctx, b.folder, b.Backup, o, func(store.Item) {}) // the check describes the problem
	r.AddRestoreTime(time.Since(reading))
	r.Checks, r.Passed = append(r.Checks, check), check.OK
	return r, ctx.Err()
}

// displayName is the file name of a local backup, and the whole URL of an off-site one.
func displayName(path string) string {
	if !offsite.IsURL(path) {
		path = filepath.Base(path)
	}
	return cmdutil.Printable(path)
}
