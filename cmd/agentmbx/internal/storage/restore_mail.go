package storage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
)

// maxMailLosses bounds the size of a receipt in the relay log.
const maxMailLosses = 5

// readMail implements backup.RestoreOptions.Mail. It follows readRevocations.
// A bucket that fails makes the restore degraded, and never stops it.
func (r *restorer) readMail(ctx context.Context, in store.Info, has map[string]int64, add func([]store.Item) error) (losses []string, err error) {
	usedBucket := len(has) > 0
	var addErr error
	reader := offsite.MailReader{Has: has, StoreCreated: in.CreatedAt, Identities: r.o.Identities, Now: time.Now(),
		Add: func(items []store.Item) error { addErr = add(items); return addErr }}
	if r.noBackup && r.newest != nil {
		reader.StoreCreated = r.newest.Access.StoreCreated
	}
	for _, f := range slices.Concat(r.formerMailFolders(in), r.mailFolders) {
		lost, err := reader.Read(ctx, f)
		if err := cmp.Or(addErr, ctx.Err()); err != nil {
			return losses, err
		}
		if errors.Is(err, offsite.ErrRejected) && !usedBucket { // the relay uploads nothing where it cannot list
			r.o.Log.Warn("the credentials do not allow a search for waiting mail in the bucket", "err", err)
		} else if err != nil {
			lost = append(lost, err)
		}
		for _, err := range lost[:min(len(lost), maxMailLosses)] {
			losses = append(losses, "some waiting mail in the bucket was not merged: "+cmdutil.OneLine(err))
		}
	}
	return losses, nil
}

// formerMailFolders returns the folders of former keys that r.mailFolders lacks, if the backup predates
// a rekey or there is no backup. The relay may not have uploaded their mail again under its current key.
// Their records are not read, so it returns none without a later record, which has their holds and purges.
func (r *restorer) formerMailFolders(in store.Info) []*offsite.Folder {
	if len(r.mailFolders) == 0 || r.newest == nil {
		return nil
	}
	current := r.mailFolders[len(r.mailFolders)-1]
	if in.RelayKey.Fingerprint() == current.Fingerprint() && !r.noBackup {
		return nil
	}
	return slices.DeleteFunc(current.FormerFolders(r.newest.Access.FormerKeys), func(former *offsite.Folder) bool {
		return slices.ContainsFunc(r.mailFolders, func(f *offsite.Folder) bool { return f.URL() == former.URL() })
	})
}
