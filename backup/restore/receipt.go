package restore

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Receipt describes what a restore did, or would do. It is stored in the relay
// log under "restore".
type Receipt struct {
	V             int                `json:"v"`    // 1
	Type          string             `json:"type"` // "relay-restore"
	At            time.Time          `json:"at"`
	Actor         string             `json:"actor"`
	Version       string             `json:"version"` // agentmbx version
	Source        string             `json:"source"`  // the backup's path or URL
	SHA256        string             `json:"sha256"`
	TakenAt       time.Time          `json:"taken_at"` // see backup.Report.TakenAt
	AgeSeconds    int64              `json:"age_seconds"`
	From          string             `json:"from"`         // the epoch of the store that was replaced; "" if there was none
	BackupEpoch   string             `json:"backup_epoch"` // the backup's epoch
	To            string             `json:"to"`           // the new epoch
	Before        *store.Totals      `json:"before"`       // the replaced store's totals; nil if it was missing or unreadable
	After         store.Totals       `json:"after"`
	NewerMail     int64              `json:"newer_mail"` // queued items of the replaced store that were left out
	Carried       sqlite.MergeResult `json:"carried"`
	Rollback      string             `json:"rollback,omitempty"` // where the replaced store is kept
	RollbackBytes int64              `json:"rollback_bytes,omitempty"`
	RollbackSHA   string             `json:"rollback_sha256,omitempty"`
	Undo          string             `json:"undo_command,omitempty"`
	Warnings      []string           `json:"warnings,omitempty"`
	// Degraded repeats the warnings which mean that the restore recovered less than it should
	// have. The relay is unhealthy until the operator acknowledges them.
	Degraded []string `json:"degraded,omitempty"`
	// Cutoff is set if the store was lost, and the bucket had its revocation record.
	Cutoff *Cutoff `json:"complete_through,omitempty"`
	// Removed lists the older rollback copies that were removed afterwards or, in a plan, would be.
	Removed []string `json:"removed,omitempty"`
	// Dropped lists the local copies of backups that were removed for space, and remain in the
	// bucket. A dry run sets WouldDrop instead.
	Dropped   []string `json:"dropped,omitempty"`
	WouldDrop []string `json:"would_drop,omitempty"`
	// LostHosts counts the hosts that must enrol again, and LostHostNames has the first 20 of their
	// names. If the store was lost, only approved hosts are known. Relays up to 0.10.0 set neither.
	LostHosts     *int64   `json:"lost_hosts,omitempty"`
	LostHostNames []string `json:"lost_host_names,omitempty"`
	// LogGap is set if the replaced store could not supply all log entries since the backup. Relays
	// up to 0.12.0 do not set it; see [Receipt.MissingLog].
	LogGap *LogGap `json:"log_gap,omitempty"`
	// ConfigRestored says that a restored configuration file now applies, so the settings must be read again.
	ConfigRestored bool `json:"-"`
}

// maxLostHostNames bounds the size of a receipt in the relay log.
const maxLostHostNames = 20

func (j *job) addWarning(format string, args ...any) {
	j.receipt.Warnings = append(j.receipt.Warnings, fmt.Sprintf(format, args...))
}

// finishReceipt completes the receipt and encodes it for the relay log. It runs inside the
// merge transaction.
func (j *job) finishReceipt(c sqlite.MergeResult) ([]byte, error) {
	if sum, err := j.hashRollback(); err != nil {
		return nil, err
	} else if sum != nil {
		j.receipt.RollbackBytes, j.receipt.RollbackSHA = sum.Size, sum.Hex()
	}
	j.receipt.Warnings = slices.Clone(j.earlyWarnings) // it is called again when a merge is retried
	j.receipt.Carried, j.receipt.After, j.receipt.NewerMail = c, c.After, c.NewerMail
	if j.Reclaimer.DryRun {
		j.receipt.WouldDrop = j.Reclaimer.Dropped()
	} else {
		j.receipt.Dropped = j.Reclaimer.Dropped()
	}
	j.receipt.LostHosts = new(int64(len(c.LostHosts)))
	j.receipt.LostHostNames = c.LostHosts[:min(len(c.LostHosts), maxLostHostNames)]
	j.receipt.LogGap = j.logGap(c)
	why := j.whyNoCurrentStore()
	switch {
	case j.current.previewErr != nil:
		j.addWarning("the current store is damaged (%s): the restore merges its readable rows, but these figures omit them, because it could not be copied: %s",
			display.FirstLine(j.current.damage), display.FirstLine(j.current.previewErr))
	case j.current.salvage != nil && j.current.damage != nil && j.DryRun:
		j.addWarning("the current store is damaged (%s): the restore merges its readable rows", display.FirstLine(j.current.damage))
	case j.current.salvage != nil && j.current.damage != nil:
		j.addWarning("the replaced store is damaged (%s): its readable rows were merged", display.FirstLine(j.current.damage))
	case !j.current.isIntact() && len(j.accessRecords) > 0:
		j.addWarning("%s: any revocations, denials, rotations and holds newer than the backup were merged from the revocation record; sender lists are those of the backup", why)
	case !j.current.isIntact():
		j.addWarning("%s: hosts revoked or denied since the backup are admitted again unless you revoke them again", why)
	}
	if j.receipt.Cutoff = j.findCutoff(c); j.receipt.Cutoff != nil {
		j.addWarning("%s", j.receipt.Cutoff.describe())
	}
	if j.receipt.Undo != "" && rollback.NeedsMigration(j.current.info.Schema) {
		j.addWarning("the restored store is migrated to a newer schema than the replaced one, schema %d: to roll back, move relay.db* away and restore %s with the previous release",
			j.current.info.Schema, j.receipt.Rollback)
	}
	j.receipt.Warnings = append(j.receipt.Warnings, j.mailWarnings(c)...)
	if c.HeldAgain > 0 {
		j.addWarning("%s", display.PluralOf(c.HeldAgain, "item that was released or discarded after the backup is held again: release or discard it again",
			"items that were released or discarded after the backup are held again: release or discard them again"))
	}
	if c.Holds != "" {
		j.addWarning("%s", c.Holds)
	}
	if c.Discarded > 0 {
		j.addWarning("%s", display.PluralOf(c.Discarded, "item that was discarded after the backup is held: discard it again, or release it",
			"items that were discarded after the backup are held: discard them again, or release them"))
	}
	j.receipt.Warnings = slices.Concat(j.receipt.Warnings, c.Warnings, lostHostWarnings(c))
	j.receipt.Degraded = j.listLosses(c)
	if j.onStep != nil { // lets tests fail inside the transaction
		if err := j.onStep("renewing", false); err != nil {
			return nil, err
		}
	}
	return json.Marshal(j.receipt)
}

func (j *job) whyNoCurrentStore() string {
	if j.current.damage != nil {
		return fmt.Sprintf("nothing could be merged from the current store (%s)", display.FirstLine(j.current.damage))
	}
	return "there was no current store to merge from"
}

// listLosses returns the warnings that make the restore degraded.
func (j *job) listLosses(c sqlite.MergeResult) []string {
	losses := slices.Concat(j.restorer.warnings.losses(), c.Losses)
	if j.current.damage != nil && j.current.salvage == nil && j.current.previewErr == nil {
		losses = append(losses, j.whyNoCurrentStore())
	}
	return losses
}

// keepsInvites trusts the revocation records unless the restore is degraded. A preview that could not
// read a damaged store does not know that, so it promises nothing.
func (j *job) keepsInvites(c sqlite.MergeResult) bool {
	return len(j.listLosses(c)) == 0 && j.current.previewErr == nil
}

// mailWarnings say why queued mail of the replaced store was not preserved.
func (j *job) mailWarnings(c sqlite.MergeResult) (warnings []string) {
	next := "senders must resend that mail"
	switch hasBucket := len(j.accessRecords) > 0; {
	case hasBucket && j.Database == nil && j.current.isIntact():
		next = "the running relay merges that mail from the bucket if there is a copy, and otherwise senders must resend it"
	case hasBucket || c.OffsiteMail > 0:
		next += " unless the bucket has a copy"
	}
	if c.DamagedMail > 0 {
		warnings = append(warnings, fmt.Sprintf("the restore skips %s of the replaced store: %s", display.Plural(c.DamagedMail, "damaged item"), next))
	}
	if n := c.NewerMail - c.DamagedMail; n > 0 {
		text := fmt.Sprintf("there is too little disk space to keep %s of the replaced store: %s", display.Plural(n, "queued item"), next)
		if j.DryRun {
			text += "; to keep it, free up space first" + j.Reclaimer.Advice()
		} else if j.receipt.Undo != "" {
			text += "; to get it back, keep the replaced store, free up other space, and undo the restore"
		}
		warnings = append(warnings, text)
	}
	return warnings
}
