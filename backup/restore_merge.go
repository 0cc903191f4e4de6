package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/parallel"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// merge turns the prepared copy into the new store, and leaves the current one unchanged.
func (job *restoreJob) merge(ctx context.Context) error {
	job.receipt.AgeSeconds = int64(job.startedAt.Sub(job.receipt.TakenAt) / time.Second)
	if job.KeyLost {
		job.addWarning("the store keeps the lost relay key: replace it with agentmbx relay rekey --confirm %s", job.report.Info.RelayKey.Fingerprint())
	}
	if err := job.nameRollback(); err != nil {
		return err
	}
	if err := job.warnIfFull(); err != nil {
		return err
	}
	job.Progress("merge", 0, 0)
	job.earlyWarnings = job.receipt.Warnings
	if err := job.runStep("renew", func() error { return job.mergeIntoCopy(ctx) }); err != nil {
		return err
	}
	if err := job.askCaller(); err != nil {
		return err
	}
	return errors.Join(job.current.close(), job.copy.awaitSync(), safefile.Sync(job.workDir))
}

// mergeIntoCopy gives the copy a new epoch and merges the current store's changes into it.
// If the queued mail twice fails to fit, it is left out. With Force, a current store that
// turns out to be damaged is salvaged. An error in the new file is never blamed on the current store.
func (job *restoreJob) mergeIntoCopy(ctx context.Context) error {
	wasFull := false
	for {
		o, err := job.mergeOptions(ctx)
		if err != nil {
			return err
		}
		var result sqlite.MergeResult
		parallel.Run(
			func() { result, err = job.mergeCurrent(ctx, o) },
			func() { _, _ = job.hashRollback() }) // finishReceipt takes the result
		switch {
		case err == nil:
			job.receipt.Carried, job.receipt.After = result, result.After
			return nil
		case job.offsiteMail.giveUpAfter(err):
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
		if err := job.prepareCopy(ctx); err != nil { // a failed merge may be committed
			return err
		}
	}
}

func (job *restoreJob) mergeOptions(ctx context.Context) (o sqlite.RestoreOptions, err error) {
	o = sqlite.RestoreOptions{Epoch: job.receipt.To, At: job.startedAt, Now: job.Now, Access: job.accessRecords, Salvage: job.current.salvage, Key: job.PrivateKey,
		Finish: job.finishReceipt, Alert: job.restoreAlert, EvidenceIfOn: job.EvidenceIfOn, Disposable: true, WithoutMail: job.withoutMail,
		VerifiedSchema: job.report.Info.Schema}
	o.KeepsInvites = job.keepsInvites
	if job.Evidence != nil {
		o.Evidence = func(key wire.PublicKey, _ sqlite.MergeResult) (store.Evidence, error) {
			return job.Evidence(key, job.receipt)
		}
	}
	if job.Consume {
		o.Consume = cmp.Or(job.ConsumeAs, job.Source)
	}
	o.OffsiteMail = job.offsiteMailReader(ctx)
	if job.current.exists || o.OffsiteMail != nil {
		o.MaxMailBytes, err = job.spaceForMail()
	}
	return o, err
}

// askCaller calls RestoreOptions.Accept.
func (job *restoreJob) askCaller() error {
	if job.Accept == nil {
		return nil
	}
	f, err := sqlite.OpenFile(job.newPath)
	if err != nil {
		return err
	}
	var refusal error // View would add the temporary file's name to it
	err = f.View(func(r store.Reader) error { refusal = job.Accept(job.receipt, r); return nil })
	return errors.Join(refusal, err, f.Close())
}
