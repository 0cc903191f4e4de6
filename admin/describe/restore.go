package describe

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// RestorePlan describes the result of a dry run.
func RestorePlan(r restore.Receipt) Facts {
	return planFacts(r, "would restore (nothing was changed)")
}

// PendingRestore describes what a restore will do once it is confirmed.
func PendingRestore(r restore.Receipt) Facts { return planFacts(r, "would restore") }

func planFacts(r restore.Receipt, heading string) Facts {
	list := restoreFacts(r, heading, "a new one")
	for _, path := range r.Removed {
		list.addAs(health.Warning, "would remove", "the replaced store "+path)
	}
	addDropped(&list, r)
	return list
}

// Restored describes a restore, and how to undo it.
func Restored(r restore.Receipt) Facts {
	list := restoreFacts(r, "restored", r.To)
	if r.Rollback != "" {
		list.add("rollback", r.Rollback+", "+display.Size(r.RollbackBytes))
	}
	for _, path := range r.Removed {
		list.add("removed", path)
	}
	addDropped(&list, r)
	list.add("to go back", r.Undo)
	return list
}

// addDropped lists the local copies of backups that make way for a restore.
func addDropped(list *Facts, r restore.Receipt) {
	const format = "the local copy %s; the bucket has that backup"
	for _, path := range r.Dropped {
		list.add("dropped", fmt.Sprintf(format, filepath.Base(path)))
	}
	for _, path := range r.WouldDrop {
		list.add("would drop", fmt.Sprintf(format, filepath.Base(path)))
	}
}

func restoreFacts(r restore.Receipt, heading, epoch string) (list Facts) {
	list.add(heading, r.Source)
	list.add("taken", display.Time(r.TakenAt)+", "+display.Ago(time.Duration(r.AgeSeconds)*time.Second))
	list.add("epoch", fmt.Sprintf("%s -> %s (the backup's: %s)", cmp.Or(r.From, "none"), epoch, r.BackupEpoch))
	list.add("before", storeContents(r.Before))
	list.add("after", storeContents(&r.After))
	list.add("newer mail", newerMail(r))
	c := r.Carried
	merged := fmt.Sprintf("%s, %s, %s", display.Plural(c.Revocations, "revocation"), display.Plural(c.Denials, "denial"), display.Plural(c.Rotations, "rotation"))
	if r.Before == nil && r.From == "" { // the rest can only come from a replaced store
		list.add("merged", merged+"; later changes to sender lists and held items are unknown")
	} else {
		list.add("merged", fmt.Sprintf("%s, %s, %d v1 and %s,", merged, display.Plural(c.SenderLists, "sender list"), c.EncAds, display.Plural(c.EncAdRecords, "v2 encryption key")))
		list.add("", join(", ", display.Plural(c.SeqFloors, "sequence floor"), display.Plural(c.Held, "held item"),
			display.Plural(c.Discarded, "discarded item")+" (held now)", display.PluralOf(c.LogLines, "log entry", "log entries"),
			countIfAny(int64(c.RestoredPaths), display.Agree(c.RestoredPaths, "restored path", "restored paths"))))
	}
	for _, warning := range r.Warnings {
		list.addAs(health.Warning, "WARNING", warning)
	}
	return list
}

func storeContents(t *store.Totals) string {
	if t == nil {
		return "no readable store"
	}
	return fmt.Sprintf("%s, %s, %s", display.Plural(t.Enrolments, "host"), display.Plural(t.Items, "item"), display.Size(t.Bytes))
}

func newerMail(r restore.Receipt) string {
	kept := display.Plural(r.Carried.Mail, "queued item") + " kept"
	switch {
	case r.Carried.OffsiteMail > 0:
		return kept + mailFromBucket(r)
	case r.Before != nil && r.NewerMail == 0:
		return kept
	case r.Before != nil: // a warning says how that mail can come back
		return fmt.Sprintf("%s; %d left out", kept, r.NewerMail)
	case r.NewerMail > 0: // counted in the readable rows of a damaged store
		return fmt.Sprintf("%s; at least %d left out", kept, r.NewerMail)
	case r.Carried.Mail > 0:
		return kept + "; senders must resend any that could not be read"
	}
	return "unknown: senders resend any mail that was queued after the backup"
}

// mailFromBucket follows a count of items. It omits r.NewerMail, because the bucket may have supplied those.
func mailFromBucket(r restore.Receipt) string {
	return ", " + humanize.Comma(r.Carried.OffsiteMail) + " from the bucket; senders must resend only what it lacked"
}
