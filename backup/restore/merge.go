package restore

import (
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
func (j *job) merge(ctx context.Context) error {
	j.receipt.AgeSeconds = int64(j.startedAt.Sub(j.receipt.TakenAt) / time.Second)
	if j.KeyLost {
		j.addWarning("the store keeps the lost relay key %s: replace it before you start the relay", j.report.Info.RelayKey.Fingerprint())
	}
	if err := j.nameRollback(); err != nil {
		return err
	}
	if err := j.warnIfFull(); err != nil {
		return err
	}
	j.Progress("merge", 0, 0)
	j.earlyWarnings = j.receipt.Warnings
	if err := j.runStep("renew", func() error { return j.mergeIntoCopy(ctx) }); err != nil {
		return err
	}
	if err := j.checkAccepted(); err != nil {
		return err
	}
	return errors.Join(j.current.close(), j.copy.awaitSync(), safefile.Sync(j.workDir))
}

// mergeIntoCopy gives the copy a new epoch and merges the current store's changes into it.
// If the queued mail twice fails to fit, it is left out. With Force, a current store that
// turns out to be damaged is salvaged. An error in the new file is never blamed on the current store.
func (j *job) mergeIntoCopy(ctx context.Context) error {
	wasFull := false
	for {
		o, err := j.mergeOptions(ctx)
		if err != nil {
			return err
		}
		var result sqlite.MergeResult
		parallel.Run(
			func() { result, err = j.mergeCurrent(ctx, o) },
			func() { _, _ = j.hashRollback() }) // finishReceipt takes the result
		switch {
		case err == nil:
			j.receipt.Carried, j.receipt.After = result, result.After
			return nil
		case j.offsiteMail.giveUpAfter(err):
		case errors.Is(err, store.ErrFull) && j.current.exists && !j.withoutMail: // a failed sync is not retried
			j.withoutMail = wasFull // a passing shortage must not cost the mail
			wasFull = true
		case errors.Is(err, sqlite.ErrReplaced) && o.Salvage == nil && j.current.path != "":
			if err := j.handleCurrentError(ctx, err, j.current.path); err != nil {
				return err
			}
			j.current.path = ""
			if err := j.nameRollback(); err != nil {
				return err
			}
		default:
			return fmt.Errorf("prepare the restored store: %w", err)
		}
		if err := j.prepareCopy(ctx); err != nil { // a failed merge may be committed
			return err
		}
	}
}

func (j *job) mergeOptions(ctx context.Context) (o sqlite.RestoreOptions, err error) {
	o = sqlite.RestoreOptions{Epoch: j.receipt.To, At: j.startedAt, Now: j.Now, Access: j.accessRecords, Salvage: j.current.salvage, Key: j.PrivateKey,
		Finish: j.finishReceipt, Alert: j.restoreAlert, EvidenceIfOn: !j.RecordsEvidence, Disposable: true, WithoutMail: j.withoutMail,
		VerifiedSchema: j.report.Info.Schema, Consume: j.Consume}
	o.KeepsInvites = j.keepsInvites
	if !j.restorer.fileOnly {
		o.Evidence = func(key wire.PublicKey, _ sqlite.MergeResult) (store.Evidence, error) {
			return newEvent(key, j.receipt)
		}
	}
	o.OffsiteMail = j.offsiteMailReader(ctx)
	if j.current.exists || o.OffsiteMail != nil {
		o.MaxMailBytes, err = j.spaceForMail()
	}
	return o, err
}

// checkAccepted lets a [Plan] refuse the new store.
func (j *job) checkAccepted() error {
	if j.restorer.accept == nil {
		return nil
	}
	f, err := sqlite.OpenFile(j.newPath, "")
	if err != nil {
		return err
	}
	var refusal error // View would add the temporary file's name to it
	err = f.View(func(r store.Reader) error { refusal = j.restorer.accept(j.receipt, r); return nil })
	return errors.Join(refusal, err, f.Close())
}
