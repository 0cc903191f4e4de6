package backupjobs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// This file checks that the relay's current keys could decrypt its newest backup.

const (
	noRecipients        = "none"
	whyRecipientChanged = "the age recipient has changed"
)

// recipientsDigest identifies the recipients of new backups, in any order.
func (e *env) recipientsDigest() string {
	if len(e.Folder.Recipients) == 0 {
		return noRecipients
	}
	var keys []string
	for _, r := range e.Folder.Recipients {
		key := fmt.Sprintf("%T", r) // a program's own kind of recipient may have no text
		if text, ok := r.(fmt.Stringer); ok {
			key = text.String()
		}
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(slices.Compact(keys), ","))))
}

func (e *env) saveRecipients(tx store.Tx) error {
	return store.SetStateJSON(tx, state.BackupRecipients, e.recipientsDigest())
}

// followRecipients asks for a backup if the last one has other recipients than the next would.
func (m *Manager) followRecipients(ctx context.Context) error {
	j, err := m.BackupState(ctx)
	if err != nil || j.Wanted != "" {
		return err
	}
	saved, err := store.View(ctx, m.Store, readRecipients)
	if err != nil || saved == m.recipientsDigest() {
		return err
	}
	switch {
	case saved == "" && j.LastOK == nil:
		return nil
	case saved == "": // an earlier release took the last backup, presumably with these settings
		return m.Store.Update(ctx, m.saveRecipients)
	case m.recipientsDigest() == noRecipients && !m.AllowUnencrypted: // the backup would be refused
		return nil
	}
	return m.Store.Update(ctx, func(tx store.Tx) error { return jobs.MarkDue(tx, admin.JobBackup, whyRecipientChanged) })
}

func readRecipients(r store.Reader) (string, error) {
	return store.StateJSON[string](r, state.BackupRecipients)
}

// CheckRecipients returns the condition that the last backup is encrypted to other recipients
// than the next will be. j is the state of JobBackup.
func (m *Manager) CheckRecipients(r store.Reader, j jobs.State) (health.Condition, error) {
	saved, err := readRecipients(r)
	wasEncrypted := saved != "" && saved != noRecipients
	refused := m.recipientsDigest() == noRecipients && !m.AllowUnencrypted // that has its own condition
	// A restored store has the row from before its backup, until the backup that follows a restore.
	mayBeStale := j.Wanted != "" && j.Wanted != whyRecipientChanged
	return health.BackupRecipientChanged.If(wasEncrypted && saved != m.recipientsDigest() && !refused && !mayBeStale), err
}

// CheckIdentity returns the condition that the age identity is missing, or could not decrypt
// new backups in the bucket. It reads the identity's file only if readFile is set.
func (m *Manager) CheckIdentity(readFile bool) health.Condition {
	switch {
	case m.bucketWorker == nil || len(m.Folder.Recipients) == 0:
		return health.BucketIdentity.If(false)
	case m.IdentityFile == "" && len(m.Identities) == 0:
		return health.IdentityMissing.If(m.NeedsIdentity) // otherwise the operator keeps it elsewhere
	case m.IdentityFile == "" || !readFile:
		return health.BucketIdentity.If(m.WrongIdentity)
	}
	ids, err := safefile.Within(m.FolderTimeout, func() ([]age.Identity, error) {
		if info, err := os.Stat(m.IdentityFile); err == nil && !info.Mode().IsRegular() {
			return nil, nil // a read would consume a pipe
		}
		return backup.ReadIdentities(m.IdentityFile)
	})
	if err != nil {
		return health.IdentityMissing.Because("", err.Error())
	}
	return health.BucketIdentity.If(len(ids) > 0 && !backup.Decrypts(ids, m.Folder.Recipients))
}
