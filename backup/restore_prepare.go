package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// prepare checks the backup and the current store, and leaves a copy of the backup in the work
// folder, ready for the merge.
func (job *restoreJob) prepare(ctx context.Context) error {
	if err := job.verifySource(ctx); err != nil {
		return err
	}
	if !job.awaitsClose() { // a relay uploads its last revocations as it stops
		if err := job.checkAccess(ctx); err != nil {
			return err
		}
	}
	if err := job.acceptReport(); err != nil {
		return err
	}
	return job.prepareFiles(ctx)
}

// checkAccess asks the caller for revocation records and warnings, and checks the backup's key,
// which those records may list as a former one.
func (job *restoreJob) checkAccess(ctx context.Context) (err error) {
	if job.report.Good && job.Access != nil {
		if job.accessRecords, err = job.Access(ctx, job.report.Info); err != nil {
			return fmt.Errorf("read the revocation records: %w", err)
		}
	}
	if job.report.Good && job.Warnings != nil {
		job.callerWarnings = job.Warnings()
		job.receipt.Warnings = slices.Concat(job.callerWarnings, job.receipt.Warnings)
	}
	return job.checkKey(ctx)
}

// acceptReport refuses a bad backup, and describes a good one in the receipt.
func (job *restoreJob) acceptReport() error {
	if err := job.report.Err(); errors.Is(err, ErrOtherIdentity) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w; %s", err, tryAnotherHint)
	}
	in := job.report.Info
	if y := in.Heartbeat.Year(); y < 0 || y > 9999 { // JSON cannot encode such a time
		return fmt.Errorf("%s: %w: its last heartbeat is dated in the year %d; %s", job.Source, ErrBad, y, tryAnotherHint)
	}
	job.receipt.SHA256, job.receipt.BackupEpoch, job.receipt.TakenAt = job.report.SHA256, in.Epoch, job.report.TakenAt()
	if ahead := in.Heartbeat.Sub(job.startedAt); ahead > wire.MaxAhead {
		job.addWarning("the backup is dated in the future: its last heartbeat is %s ahead of this machine's clock; check the clock", ahead.Round(time.Second))
	}
	if r := job.report.Receipt; r != nil && r.Redacted {
		job.addWarning("the backup is redacted: senders must resend the queued mail that it omits, unless the replaced store or the bucket has it")
	}
	return nil
}

// prepareFiles readies the merge's two inputs: the current store and the copy of the backup.
func (job *restoreJob) prepareFiles(ctx context.Context) error {
	if err := job.checkSpace(ctx); err != nil {
		return err
	}
	if err := job.inspectCurrent(ctx); err != nil {
		return err
	}
	if job.Key.IsZero() && job.current.path == "" && !job.KeyLost {
		return fmt.Errorf("%w: %w: put the relay.key whose fingerprint is %s into %s, or set MBX_RELAY_KEY to it",
			ErrRefused, ErrNoKey, job.report.Info.RelayKey.Fingerprint(), job.StoreDir)
	}
	job.beganWriting = true
	if err := job.prepareCopy(ctx); err != nil {
		return err
	}
	job.freeForMail(ctx)
	return nil
}
