package describe

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// RestorePlanSummary says what a restore of the named relay would change. Its title is a question,
// except in a dry run.
func RestorePlanSummary(r restore.Receipt, relay string, dryRun bool) Summary {
	s := summariseRestore(r, PendingRestore(r))
	s.Title = "Restore " + relay + " to " + restorePoint(r) + "?"
	if dryRun {
		s.Title = "Would restore " + relay + " to " + restorePoint(r)
	}
	if r.Undo != "" {
		s.Rows.add("undo", "the present store is kept")
	}
	s.Rows.addAs(health.Warning, "removes", removedStores(r.Removed))
	s.Rows.add("dropped", droppedCopies(r.Dropped))
	s.Rows.add("would drop", droppedCopies(r.WouldDrop))
	return s
}

// RestoredSummary says what a restore has changed. The caller adds how to undo it.
func RestoredSummary(r restore.Receipt, relay string) Summary {
	withoutCommand := r
	withoutCommand.Undo = ""
	s := summariseRestore(r, Restored(withoutCommand))
	s.Title = "Restored " + relay + " to " + restorePoint(r)
	s.Rows.add("removed", removedStores(r.Removed))
	s.Rows.add("dropped", droppedCopies(r.Dropped))
	return s
}

// summariseRestore returns what is the same in a plan and in its result.
func summariseRestore(r restore.Receipt, details Facts) Summary {
	s := Summary{Details: details}
	lost := countLostHosts(r)
	s.Rows.addAs(warningIf(lost > 0), "hosts", hostChanges(r))
	mail, allKept := mailChanges(r)
	s.Rows.addAs(warningIf(!allKept), "mail", mail)
	s.Rows.add("access", keptAccess(r))
	if offsite.IsURL(r.Source) {
		s.Rows.add("copy", "from the bucket")
	}
	if r.Undo == "" && r.Rollback != "" {
		s.Rows.addAs(health.Warning, "undo", "not possible: the store is damaged, but its files are kept in "+filepath.Dir(r.Rollback))
	}
	if len(r.LostHostNames) > 0 {
		s.Details.add("enrol again", listSome(quoteNames(r.LostHostNames), lost))
	}
	s.Warnings.addAs(health.Critical, "", mostHostsWarning(r))
	s.Details.addAs(health.Critical, "WARNING", mostHostsWarning(r))
	var advice Facts
	for _, warning := range r.Warnings {
		if slices.Contains(r.Degraded, warning) {
			s.Warnings.addAs(health.Critical, "", warning)
		} else {
			advice.addAs(health.Warning, "", warning)
		}
	}
	s.Warnings = append(s.Warnings, advice...)
	return s
}

// restorePoint returns "the backup of 03:17 UTC today (9 hours ago)", by the relay's clock.
func restorePoint(r restore.Receipt) string {
	noun := "the backup"
	if filepath.Base(filepath.Dir(r.Source)) == "rollback" {
		noun = "its store"
	}
	taken, now := r.TakenAt.UTC(), r.At.UTC()
	day := taken.Format("on 2 Jan 2006")
	switch taken.Format(time.DateOnly) {
	case now.Format(time.DateOnly):
		day = "today"
	case now.AddDate(0, 0, -1).Format(time.DateOnly):
		day = "yesterday"
	}
	return fmt.Sprintf("%s of %s UTC %s (%s)", noun, taken.Format("15:04"), day, Describer{Now: now}.age(taken))
}

// countLostHosts returns how many hosts must enrol again.
func countLostHosts(r restore.Receipt) int64 {
	if r.LostHosts == nil {
		return 0
	}
	return *r.LostHosts
}

func mostHostsWarning(r restore.Receipt) string {
	lost := countLostHosts(r)
	before := lost + r.After.Enrolments // a damaged store may have readable hosts, but no totals
	if r.Before != nil {
		before = r.Before.Enrolments
	}
	switch {
	case 2*lost <= before:
		return ""
	case lost >= before:
		return "ALL hosts are lost until they enrol again. Wrong backup?"
	}
	return fmt.Sprintf("MOST hosts (%s of %s) are lost until they enrol again. Wrong backup?", humanize.Comma(lost), humanize.Comma(before))
}

func hostChanges(r restore.Receipt) string {
	lost, count := countLostHosts(r), countOrNone(r.After.Enrolments)
	switch {
	case r.Before == nil && lost == 0:
		return count + " from the backup; any newer ones will enrol again"
	case r.Before == nil:
		count += " from the backup"
	case r.Before.Enrolments == r.After.Enrolments && lost == 0:
		return count + ", as before"
	default:
		count = humanize.Comma(r.Before.Enrolments) + " -> " + humanize.Comma(r.After.Enrolments)
	}
	if lost == 0 {
		return count
	}
	return count + "   " + nameLostHosts(r.LostHostNames, lost) + " will enrol again"
}

func countOrNone(n int64) string {
	if n == 0 {
		return "none"
	}
	return humanize.Comma(n)
}

// These limits keep the row of hosts to two lines.
const (
	maxNameLength = 32
	maxNamesBytes = 64
)

func nameLostHosts(names []string, total int64) string {
	if len(names) == 0 {
		return display.Plural(total, "host")
	}
	names = slices.Clone(names)
	for i, name := range names {
		if runes := []rune(name); len(runes) > maxNameLength {
			names[i] = string(runes[:maxNameLength-3]) + "..."
		}
	}
	names = quoteNames(names)
	for len(names) > 1 && len(strings.Join(names, ", ")) > maxNamesBytes {
		names = names[:len(names)-1]
	}
	return listSome(names, total)
}

var plainName = lazyregexp.New(`^[\pL\pN._-]+$`)

// quoteNames quotes the names that could pass for a part of the plan, because hosts choose them.
func quoteNames(names []string) (quoted []string) {
	for _, name := range names {
		if !plainName().MatchString(name) {
			name = strconv.Quote(display.Label(name, len(name), '?'))
		}
		quoted = append(quoted, name)
	}
	return quoted
}

// listSome lists the first of total things, and counts the rest.
func listSome(first []string, total int64) string {
	if more := total - int64(len(first)); more > 0 {
		first = append(slices.Clip(first), humanize.Comma(more)+" more")
	}
	last := len(first) - 1
	return join(" and ", strings.Join(first[:last], ", "), first[last])
}

// mailChanges says that all mail is kept only if the replaced store could be read in full.
func mailChanges(r restore.Receipt) (text string, allKept bool) {
	queued := countOrNone(r.After.Items) + " queued"
	if r.After.Held > 0 {
		queued += " (" + humanize.Comma(r.After.Held) + " held)"
	}
	isIntact := r.Before != nil && r.Undo != ""
	if isIntact && r.Before.Items != r.After.Items {
		queued = humanize.Comma(r.Before.Items) + " -> " + queued
	}
	switch {
	case r.Carried.OffsiteMail > 0:
		return queued + mailFromBucket(r), false
	case !isIntact && r.NewerMail > 0:
		return queued + "; at least " + humanize.Comma(r.NewerMail) + " left out", false
	case !isIntact && r.Carried.Mail > 0:
		return queued + "; senders must resend any that could not be read", false
	case !isIntact:
		return queued + "; senders must resend any newer mail", false
	case r.NewerMail > 0:
		return queued + "; " + humanize.Comma(r.NewerMail) + " left out", false
	case r.After.Items > r.Before.Items:
		return queued + ", all kept; hosts drop any that they already have", true
	case r.After.Items < r.Before.Items, r.After.Items == 0: // expiry notices and purged mail are dropped
		return queued, true
	}
	return queued + ", all kept", true
}

func keptAccess(r restore.Receipt) string {
	var kinds []string
	total := 0
	count := func(n int, noun string) {
		if n == 0 {
			return
		}
		if total == 0 {
			noun = "later " + noun
		}
		kinds = append(kinds, display.Plural(n, noun))
		total += n
	}
	count(r.Carried.Revocations, "revocation")
	count(r.Carried.Denials, "denial")
	count(r.Carried.Rotations, "key rotation")
	switch total {
	case 0:
		return ""
	case 1:
		return kinds[0] + " is kept"
	}
	return listSome(kinds, int64(len(kinds))) + " are kept"
}

func removedStores(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	return "the replaced store " + listSome([]string{filepath.Base(paths[0])}, int64(len(paths)))
}

func droppedCopies(paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	var names []string
	for _, path := range paths {
		names = append(names, filepath.Base(path))
	}
	return "local copies that the bucket has too: " + strings.Join(names, ", ")
}
