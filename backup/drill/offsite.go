package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// RunOffsite is [Run] for a backup in the bucket, and also checks the revocation record.
// Without the identity of an encrypted backup, it checks only the download.
//
// o.File may name a local backup with the same SHA-256. If the disk has no space for a
// download, that file is restored once the object has been read and found equal.
func RunOffsite(ctx context.Context, f *offsite.Folder, b offsite.Backup, o Options) (r Receipt, err error) {
	began, at := time.Now(), o.Now().UTC().Truncate(time.Millisecond)
	r = Receipt{V: 1, Type: "relay-drill", SHA256: b.Receipt.SHA256, Source: FromOffsite, TakenAt: b.Receipt.At}
	var downloaded time.Duration
	run := func(path string) (err error) {
		downloaded = time.Since(began)
		o.File, o.Source = path, r.Source
		r, err = Run(ctx, o)
		return err
	}
	free, disk, _ := safefile.Space(o.Scratch) // Fetch and Run report an error
	switch {
	case b.Receipt.Encrypted && len(o.Identities) == 0:
		err = f.Download(ctx, b, io.Discard, o.Progress)
		r.Source, r.Passed, r.RPO = FromOffsiteHash, true, max(at.Sub(r.TakenAt), 0).Seconds()
	case o.File != "" && free < backup.DrillSpace(b.Receipt.Sizes().WithDownload().Plain, disk):
		r.Source = FromOffsiteTwin
		if err = f.Download(ctx, b, io.Discard, o.Progress); err == nil {
			err = run(o.File)
		}
	default:
		o.Name = b.Path
		err = f.WithCopy(ctx, b, o.Scratch, o.Progress, run)
	}
	download := offsite.PassedDownload
	if report, ok := offsite.FailedDownload(b, err); ok {
		download, r.Passed, err = report.Checks[0], false, nil
		if o.Record != nil {
			err = o.Record(report, nil)
		}
	}
	r.Checks = append([]backup.Check{download}, r.Checks...)
	if err == nil && r.Passed && r.Source != FromOffsiteHash {
		var check backup.Check
		check, err = checkRecords(ctx, f, b, o)
		r.Checks, r.Passed, r.RTO = append(r.Checks, check), check.OK, r.RTO+downloaded.Seconds()
	}
	r.At, r.File, r.Took = at, b.Path, time.Since(began).Seconds()
	return r, err
}

// checkRecords reads the revocation records as a restore of b would.
func checkRecords(ctx context.Context, f *offsite.Folder, b offsite.Backup, o Options) (backup.Check, error) {
	check := backup.Check{Name: "revocations", Text: "the bucket has no revocation record yet"}
	records, warnings, err := f.Records(ctx, b.StoreCreated, o.Identities)
	if errors.Is(err, offsite.ErrUnavailable) || errors.Is(err, offsite.ErrRejected) || ctx.Err() != nil {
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

// CheckOffsiteMail reads all the waiting mail that a recovery from b could merge, and calls each for its items.
// problem says why some could not be read, or may be missing. The check fails only if that is [offsite.ErrMailDamaged].
func CheckOffsiteMail(ctx context.Context, f *offsite.Folder, b offsite.Backup, o Options, each func(store.Item)) (check backup.Check, problem error) {
	count := 0
	reader := offsite.MailReader{Has: offsite.Segments{}, StoreCreated: b.StoreCreated, TakenAt: b.Receipt.At, Identities: o.Identities, Now: o.Now(), Add: func(items []store.Item) error {
		for _, it := range items {
			each(it)
		}
		if count += len(items); o.Progress != nil {
			o.Progress("waiting mail", int64(count), 0)
		}
		return nil
	}}
	lost, err := reader.Read(ctx, f)
	problem = cmp.Or(err, cmp.Or(lost...))
	check = backup.Check{Name: "waiting mail", OK: !errors.Is(problem, offsite.ErrMailDamaged), Text: display.Plural(count, "item") + " read back from the bucket"}
	if problem != nil {
		check.Text += "; not all could be read: " + problem.Error()
	}
	unfinished := reader.Unfinished()
	if unfinished != nil {
		check.Text += "; a recovery would be degraded: " + unfinished.Error()
	}
	return check, cmp.Or(problem, unfinished)
}
