package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// recordsRereadTimeout is how long a relay that restarts for a restore waits for the revocation
// records, in addition to twice the time in which its plan read them.
const recordsRereadTimeout = 10 * time.Second

// bucketRecords is the result of reading a folder's revocation records.
type bucketRecords struct {
	records  []offsite.Record
	review   offsite.Review
	warnings []string
	took     time.Duration
}

// firstRecordsTimeout allows for the thousands of objects that an append-only bucket may have.
func (c Catalog) firstRecordsTimeout() time.Duration {
	const timeout = 30 * time.Second
	if c.S3.AppendOnly {
		return 4 * timeout
	}
	return timeout
}

// readRevocations reads the revocation records. They are required only if no store is being
// replaced: an outage of the bucket must not block the restore of a local backup.
func (r *restorer) readRevocations(ctx context.Context, in store.Info) (list []revocation.Record, err error) {
	folders := slices.Clone(r.folders)
	key := cmp.Or(r.Key, in.RelayKey)
	if r.own == nil || r.own.Fingerprint() != key.Fingerprint() {
		r.own = r.Offsite(key)
	}
	own := r.own
	isListed := own != nil && len(folders) > 0 && folders[0].URL() == own.URL()
	if own != nil && !isListed {
		own.ReadAs(r.lineage)
		folders = append(folders, own)
	}
	required := !r.hadStore && !r.Force
	r.mailFolders = nil
	for _, f := range folders {
		read, err := r.readRecords(ctx, f, in)
		earlier, wasRead := r.lastRecords[f.URL()]
		switch {
		case err == nil:
			r.lastRecords[f.URL()], r.mailFolders = read, append(r.mailFolders, f)
		case required || ctx.Err() != nil:
			return nil, fmt.Errorf("%w; without them, revoked hosts would be admitted again: to restore anyway, %s", err, r.forceStep())
		case wasRead && len(read.records) == 0: // a damaged store may lack the revocations that the plan has shown
			read = earlier
			r.warnings.addLosses("the revocations in the bucket were merged only as they were when the backup was checked: " + err.Error())
		default:
			r.warnings.addLosses("the revocations in the bucket were not merged: " + err.Error())
		}
		r.warnings.addLosses(read.warnings...)
		r.warnings.addLosses(read.review.Losses...)
		r.warnings.addAdvice(read.review.Advice...)
		for _, record := range read.records {
			list = append(list, record.Access)
			if r.noBackup || record.Access.StoreCreated.Equal(in.CreatedAt) {
				r.newest = &record
			}
		}
		list = append(list, read.review.Merge...)
	}
	return list, r.checkKeyIsCurrent(ctx)
}

// checkKeyIsCurrent refuses to recover a lost store with a key that has been replaced, as from an
// outdated copy of the relay's variables. The revocations since then are under the new key.
func (r *restorer) checkKeyIsCurrent(ctx context.Context) error {
	if r.hadStore || r.own == nil || r.PrivateKey.IsZero() {
		return nil
	}
	successor, err := r.own.FindSuccessor(ctx, r.PrivateKey)
	if err != nil {
		err = fmt.Errorf("check whether the relay key has been replaced: %w", err)
	} else if successor != "" {
		err = errkind.Refused(fmt.Errorf("the bucket shows that the relay key %s was replaced by %s, whose revocations are newer", r.own.Fingerprint(), successor))
	}
	switch {
	case err == nil || ctx.Err() != nil:
		return err
	case r.Force:
		r.warnings.addLosses(err.Error())
		return nil
	}
	return fmt.Errorf("%w; use the variables that you saved after the last rekey or, to restore anyway, %s", err, r.forceStep())
}

func (r *restorer) forceStep() string {
	const step = "run agentmbx relay restore FILE --force"
	return display.Advice(step, cmp.Or(r.ForceHint, step))
}

// readRecords returns what it has read, even with an error.
func (r *restorer) readRecords(ctx context.Context, f *offsite.Folder, in store.Info) (read bucketRecords, err error) {
	began := time.Now()
	err = r.withRecordsTimeout(ctx, f, func(ctx context.Context) (err error) {
		read.records, read.warnings, err = f.Records(ctx, in.CreatedAt, r.Identities)
		if err == nil {
			read.review, err = f.ReviewRestore(ctx, read.records, r.Identities)
		}
		return err
	})
	read.took = time.Since(began)
	return read, err
}

// checkResponds fails early for a bucket that hangs, which the client retries for five minutes.
func (r *restorer) checkResponds(ctx context.Context, f *offsite.Folder) error {
	return r.withRecordsTimeout(ctx, f, func(ctx context.Context) error {
		_, err := f.NewestRecord(ctx)
		return err
	})
}

// withRecordsTimeout sets no deadline, which would also shorten the time that each object may take.
func (r *restorer) withRecordsTimeout(ctx context.Context, f *offsite.Folder, read func(context.Context) error) error {
	if !r.hadStore || r.recordsTimeout == 0 {
		return read(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(r.recordsTimeout+2*r.lastRecords[f.URL()].took, func() {
		cancel(fmt.Errorf("read %s: %w: timed out", f.URL(), offsite.ErrUnavailable))
	})
	defer timer.Stop()
	err := read(ctx)
	return cmp.Or(context.Cause(ctx), err)
}
