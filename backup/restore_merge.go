package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergeIntoCopy gives the copy a new epoch and merges the current store's changes into it.
// If the queued mail twice fails to fit, it is left out. With Force, a current store that
// turns out to be damaged is salvaged. An error in the new file is never blamed on the current store.
func (job *restoreJob) mergeIntoCopy(ctx context.Context) error {
	wasFull := false
	for {
		o, err := job.mergeOptions()
		if err != nil {
			return err
		}
		result, err := job.mergeCurrent(ctx, o)
		switch {
		case err == nil:
			job.receipt.Carried, job.receipt.After = result, result.After
			return nil
		case errors.Is(err, store.ErrFull) && job.current.exists && !job.withoutMail: // a failed sync is not retried
			job.withoutMail = wasFull // a passing shortage must not cost the mail
			wasFull = true
		case errors.Is(err, sqlite.ErrReplaced) && o.Salvage == nil && job.current.path != "":
			if err := job.handleCurrentError(ctx, err, job.current.path); err != nil {
				return err
			}
			job.current.path = ""
			if err := job.nameRollback(); err != nil {
				return err
			}
		default:
			return fmt.Errorf("prepare the restored store: %w", err)
		}
		if err := job.replaceCopy(ctx); err != nil {
			return err
		}
	}
}

func (job *restoreJob) mergeOptions() (o sqlite.RestoreOptions, err error) {
	o = sqlite.RestoreOptions{Epoch: job.receipt.To, At: job.startedAt, Now: job.Now, Access: job.accessRecords, Salvage: job.current.salvage, Key: job.PrivateKey,
		Finish: job.finishReceipt, Alert: job.restoreAlert, EvidenceIfOn: job.EvidenceIfOn, Disposable: true, WithoutMail: job.withoutMail}
	if job.Evidence != nil {
		o.Evidence = func(key wire.PublicKey, _ sqlite.MergeResult) (store.Evidence, error) {
			return job.Evidence(key, job.receipt)
		}
	}
	if job.Consume {
		o.Consume = cmp.Or(job.ConsumeAs, job.Source)
	}
	if job.current.exists {
		o.MaxMailBytes, err = job.spaceForMail()
	}
	return o, err
}

// replaceCopy copies the backup again, because a failed merge may be committed.
func (job *restoreJob) replaceCopy(ctx context.Context) error {
	// A full disk can leave a journal behind, which SQLite would apply to the new copy.
	if err := errors.Join(job.waitForSync(), os.Remove(job.newPath), os.RemoveAll(job.newPath+"-journal")); err != nil {
		return err
	}
	job.copied = false
	return job.prepareCopy(ctx)
}
