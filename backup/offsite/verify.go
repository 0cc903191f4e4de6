package offsite

import (
	"context"
	"errors"
	"os"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// WithCopy downloads b into a folder below scratch, and removes it after use. After a
// crash, backup.Folder.SweepPartials does.
func (f *Folder) WithCopy(ctx context.Context, b Backup, scratch string, progress Progress, use func(path string) error) error {
	key, _ := wire.ParsePublicKey(b.Receipt.RelayKey) // Fetch refuses an invalid manifest
	if err := safefile.MkdirAll(scratch, 0o700); err != nil {
		return err
	}
	dir, err := safefile.MkdirTemp(scratch, backup.DrillPrefix(key))
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path, err := f.Fetch(ctx, b, dir, progress)
	if err != nil {
		return err
	}
	return use(path)
}

// FailedDownload returns the report for b if err says that its object is missing or differs from its manifest.
func FailedDownload(b Backup, err error) (r backup.Report, ok bool) {
	bad, ok := errors.AsType[*badObjectError](err)
	if !ok {
		return r, false
	}
	return backup.Report{File: b.Path, Encrypted: b.Receipt.Encrypted, Checks: []backup.Check{{Name: "download", Text: bad.reason}}}, true
}

// PassedDownload is the first check in the report of an intact object.
var PassedDownload = backup.Check{Name: "download", OK: true, Text: "the object has the size and SHA-256 in its signed manifest"}

// Verify is backup.Verify for a backup in the bucket. o.Scratch must be set.
func (f *Folder) Verify(ctx context.Context, b Backup, o backup.VerifyOptions) (r backup.Report, err error) {
	o.Name = b.Path
	err = f.WithCopy(ctx, b, o.Scratch, o.Progress, func(path string) (err error) {
		r, err = backup.Verify(ctx, path, o)
		r.File, r.Checks = b.Path, append([]backup.Check{PassedDownload}, r.Checks...)
		return err
	})
	if failed, ok := FailedDownload(b, err); ok {
		return failed, nil
	}
	return r, err
}

// Cleared reports whether b was marked as failed when it was listed, and no longer is.
func (f *Folder) Cleared(ctx context.Context, b Backup) bool {
	if b.Verified {
		return false
	}
	now, err := f.Find(ctx, b.Name)
	return err == nil && now.Verified
}

// Mark records the result of Verify in the backup's manifest, so that List shows it. It
// does nothing if the result says nothing about the backup, or key is not its key.
// It never marks a foreign backup, nor as failed one that a running relay may have written.
func (f *Folder) Mark(ctx context.Context, key wire.PrivateKey, b Backup, r backup.Report, verifyErr error) error {
	problem := r.Damage()
	switch {
	case verifyErr != nil && !errors.Is(verifyErr, backup.ErrEncrypted):
		return nil
	case !r.Good && problem == "":
		return nil
	case b.Foreign:
		return nil
	case b.protected && !r.Good:
		return nil
	}
	m, err := f.parseSigned[signedManifest](manifestContext, b.manifest)
	if err != nil || key.Public().String() != m.RelayKey || m.Verified == r.Good {
		return nil
	}
	m.Verified, m.Problem = r.Good, problem
	signed, err := signDocument(key, manifestContext, m)
	if err != nil {
		return err
	}
	return f.client.putSmall(ctx, f.at.join(b.Name+manifestSuffix), signed)
}
