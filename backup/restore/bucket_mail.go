package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// maxMailLosses bounds the size of a receipt in the relay log.
const maxMailLosses = 5

// readMail implements bucketReader. It follows readRevocations.
// A bucket that fails makes the restore degraded, and never stops it.
func (r *restorer) readMail(ctx context.Context, in store.Info, has map[string]int64, add func([]store.Item) error) (losses []string, err error) {
	usedBucket := len(has) > 0
	var addErr error
	reader := offsite.MailReader{Has: has, StoreCreated: in.CreatedAt, Identities: r.Identities, Now: time.Now()}
	if !r.noBackup {
		reader.TakenAt = in.Heartbeat
	} else if r.newest != nil {
		reader.StoreCreated = r.newest.Access.StoreCreated
	}
	for _, f := range slices.Concat(r.formerMailFolders(in), r.mailFolders) {
		// A former key's records are not read. Only a later record has its holds and purges.
		lacksRecord := r.newest == nil && !slices.Contains(r.mailFolders, f)
		reader.Add = func(items []store.Item) error {
			if lacksRecord && len(items) > 0 {
				return fmt.Errorf("it is under the former key %s, and the current key has no revocation record", f.Fingerprint())
			}
			addErr = add(items)
			return addErr
		}
		lost, err := reader.Read(ctx, f)
		if err := cmp.Or(addErr, ctx.Err()); err != nil {
			return losses, err
		}
		if errors.Is(err, offsite.ErrRejected) && !usedBucket { // the relay uploads nothing where it cannot list
			r.Log.Warn("the credentials do not allow a search for waiting mail in the bucket", "err", err)
		} else if err != nil {
			lost = append(lost, err)
		}
		for _, err := range lost[:min(len(lost), maxMailLosses)] {
			losses = append(losses, "some waiting mail in the bucket was not merged: "+display.OneLine(err))
		}
	}
	r.mailThrough = reader.Through
	if err := reader.Unfinished(); err != nil {
		losses = append(losses, err.Error()+": senders must resend them")
	}
	return losses, nil
}

// cutoff implements bucketReader. Without a backup, the recovery is degraded and says what it lacks.
func (r *restorer) cutoff() Cutoff {
	if r.newest == nil || r.noBackup {
		return Cutoff{}
	}
	return Cutoff{Mail: r.mailThrough, Revocations: r.newest.At}
}

// formerMailFolders returns the folders of former keys that r.mailFolders lacks, if the backup predates
// a rekey or there is no backup. The relay may not have uploaded their mail again under its current key.
func (r *restorer) formerMailFolders(in store.Info) []*offsite.Folder {
	if len(r.mailFolders) == 0 {
		return nil
	}
	current, keys := r.mailFolders[len(r.mailFolders)-1], []string{in.RelayKey.Fingerprint()}
	if keys[0] == current.Fingerprint() && !r.noBackup {
		return nil
	}
	if r.newest != nil {
		keys = r.newest.Access.FormerKeys
	}
	return slices.DeleteFunc(current.FormerFolders(keys), func(former *offsite.Folder) bool {
		return slices.ContainsFunc(r.mailFolders, func(f *offsite.Folder) bool { return f.URL() == former.URL() })
	})
}
