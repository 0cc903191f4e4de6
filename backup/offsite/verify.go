package offsite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// withCopy downloads b into a folder below scratch, and removes it after use. After a
// crash, backup.Folder.SweepPartials does.
func (f *Folder) withCopy(ctx context.Context, b Backup, scratch string, progress Progress, use func(path string) error) error {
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

// failedDownload returns the report for a backup whose object failed for the given reason.
func failedDownload(b Backup, reason string) backup.Report {
	return backup.Report{File: b.Path, Encrypted: b.Receipt.Encrypted, Checks: []backup.Check{{Name: "download", Text: reason}}}
}

var passedDownload = backup.Check{Name: "download", OK: true, Text: "the object has the size and SHA-256 in its signed manifest"}

// Verify is backup.Verify for a backup in the bucket. o.Scratch must be set.
func (f *Folder) Verify(ctx context.Context, b Backup, o backup.VerifyOptions) (r backup.Report, err error) {
	o.Name = b.Path
	err = f.withCopy(ctx, b, o.Scratch, o.Progress, func(path string) (err error) {
		r, err = backup.Verify(ctx, path, o)
		r.File, r.Checks = b.Path, append([]backup.Check{passedDownload}, r.Checks...)
		return err
	})
	if bad, ok := errors.AsType[*badObjectError](err); ok {
		return failedDownload(b, bad.reason), nil
	}
	return r, err
}

// Drill is drill.Run for a backup in the bucket, and also checks the revocation record.
// Without the identity of an encrypted backup, it checks only the download.
//
// o.File may name a local backup with the same SHA-256. If the disk has no space for a
// download, that file is restored once the object has been read and found equal.
func (f *Folder) Drill(ctx context.Context, b Backup, o drill.Options) (r drill.Receipt, err error) {
	began, at := time.Now(), o.Now().UTC().Truncate(time.Millisecond)
	r = drill.Receipt{V: 1, Type: "relay-drill", SHA256: b.Receipt.SHA256, Source: drill.FromOffsite, TakenAt: b.Receipt.At}
	var downloaded time.Duration
	run := func(path string) (err error) {
		downloaded = time.Since(began)
		o.File, o.Source = path, r.Source
		r, err = drill.Run(ctx, o)
		return err
	}
	free, disk, _ := safefile.Space(o.Scratch) // Fetch and drill.Run report an error
	switch size := b.Receipt.Bytes; {
	case b.Receipt.Encrypted && len(o.Identities) == 0:
		err = f.Download(ctx, b, io.Discard, o.Progress)
		r.Source, r.Passed, r.RPO = drill.FromOffsiteHash, true, max(at.Sub(r.TakenAt), 0).Seconds()
	case o.File != "" && free < size+backup.DrillSpace(size, disk):
		r.Source = drill.FromOffsiteTwin
		if err = f.Download(ctx, b, io.Discard, o.Progress); err == nil {
			err = run(o.File)
		}
	default:
		o.Name = b.Path
		err = f.withCopy(ctx, b, o.Scratch, o.Progress, run)
	}
	download := passedDownload
	if bad, ok := errors.AsType[*badObjectError](err); ok {
		report := failedDownload(b, bad.reason)
		download, r.Passed, err = report.Checks[0], false, nil
		if o.Record != nil {
			err = o.Record(report, nil)
		}
	}
	r.Checks = append([]backup.Check{download}, r.Checks...)
	if err == nil && r.Passed && r.Source != drill.FromOffsiteHash {
		var check backup.Check
		check, err = f.checkRecords(ctx, b, o)
		r.Checks, r.Passed, r.RTO = append(r.Checks, check), check.OK, r.RTO+downloaded.Seconds()
	}
	r.At, r.File, r.Took = at, b.Path, time.Since(began).Seconds()
	return r, err
}

// checkRecords reads the revocation records as a restore of b would.
func (f *Folder) checkRecords(ctx context.Context, b Backup, o drill.Options) (backup.Check, error) {
	check := backup.Check{Name: "revocations", Text: "the bucket has no revocation record yet"}
	records, warnings, err := f.Records(ctx, b.StoreCreated, o.Identities)
	if errors.Is(err, ErrUnavailable) || errors.Is(err, ErrRejected) || ctx.Err() != nil {
		return check, errors.Join(err, ctx.Err())
	}
	for _, r := range records {
		err = errors.Join(err, r.Access.Validate())
		check.Text = fmt.Sprintf("the newest record is readable: %s, %s", display.Plural(len(r.Access.Revoked), "revoked key"), display.Plural(len(r.Access.Denials), "denial"))
	}
	switch {
	case err != nil:
		check.Text = err.Error()
	case len(warnings) > 0:
		check.Text = warnings[0]
	default:
		check.OK = true
	}
	return check, nil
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
	m, err := parseSigned[signedManifest](f, manifestContext, b.manifest)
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
