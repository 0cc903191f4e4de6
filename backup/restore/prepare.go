package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// prepare checks the backup and the current store, and leaves a copy of the backup in the work
// folder, ready for the merge.
func (j *job) prepare(ctx context.Context) error {
	if err := j.verifySource(ctx); err != nil {
		return err
	}
	if !j.awaitsClose() { // a relay uploads its last revocations as it stops
		if err := j.checkAccess(ctx); err != nil {
			return err
		}
	}
	if err := j.acceptReport(); err != nil {
		return err
	}
	return j.prepareFiles(ctx)
}

// checkAccess reads the revocation records, notes the warnings so far, and checks the backup's key,
// which those records may list as a former one.
func (j *job) checkAccess(ctx context.Context) (err error) {
	if j.report.Good && j.bucket != nil {
		if j.accessRecords, err = j.bucket.readRevocations(ctx, j.report.Info); err != nil {
			return fmt.Errorf("read the revocation records: %w", err)
		}
	}
	if j.report.Good {
		j.searchWarnings = j.restorer.warnings.texts()
		j.receipt.Warnings = slices.Concat(j.searchWarnings, j.receipt.Warnings)
	}
	return j.checkKey(ctx)
}

// acceptReport refuses a bad backup, and describes a good one in the receipt.
func (j *job) acceptReport() error {
	if err := j.report.Err(); errors.Is(err, backup.ErrOtherIdentity) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w; %s", err, tryAnotherHint)
	}
	in := j.report.Info
	if y := in.Heartbeat.Year(); y < 0 || y > 9999 { // JSON cannot encode such a time
		return fmt.Errorf("%s: %w: its last heartbeat is dated in the year %d; %s", j.source, backup.ErrBad, y, tryAnotherHint)
	}
	j.receipt.SHA256, j.receipt.BackupEpoch, j.receipt.TakenAt = j.report.SHA256, in.Epoch, j.report.TakenAt()
	if ahead := in.Heartbeat.Sub(j.startedAt); ahead > wire.MaxAhead {
		j.addWarning("the backup is dated in the future: its last heartbeat is %s ahead of this machine's clock; check the clock", ahead.Round(time.Second))
	}
	if r := j.report.Receipt; r != nil && r.Redacted {
		j.addWarning("the backup is redacted: senders must resend the queued mail that it omits, unless the replaced store or the bucket has it")
	}
	return nil
}

// prepareFiles readies the merge's two inputs: the current store and the copy of the backup.
func (j *job) prepareFiles(ctx context.Context) error {
	if err := j.checkSpace(ctx); err != nil {
		return err
	}
	if err := j.inspectCurrent(ctx); err != nil {
		return err
	}
	if j.Key.IsZero() && j.current.path == "" && !j.KeyLost {
		return fmt.Errorf("%w: %w: put the relay.key whose fingerprint is %s into %s, or set MBX_RELAY_KEY to it",
			backup.ErrRefused, backup.ErrNoKey, j.report.Info.RelayKey.Fingerprint(), j.StoreDir)
	}
	j.beganWriting = true
	if err := j.prepareCopy(ctx); err != nil {
		return err
	}
	j.freeForMail(ctx)
	return nil
}
