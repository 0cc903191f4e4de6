package describe

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// AccountFacts describes an account as names and values.
func AccountFacts(a admin.Account, formatTime func(time.Time) string) [][2]string {
	facts := [][2]string{
		{"account", a.Name},
		{"state", a.State},
		{"hosts", fmt.Sprintf("%d live, %s", a.Hosts, display.Plural(a.Revoked-a.Rotated, "revoked key"))},
		{"queues", fmt.Sprintf("%s, %s", display.Plural(a.Items, "item"), display.Size(a.Bytes))},
		{"last seen", formatTime(a.LastSeen)},
	}
	if separate := allowanceText(a.Quota); separate != "" {
		used := fmt.Sprintf("%d%% of %s", a.Quota.Percent, admin.QuotaText(a.Quota.Limit))
		facts = append(facts, [2]string{"quota used", used}, [2]string{"limited separately", separate})
	}
	if l := a.Quota.Hosts; l.Limit > 0 {
		facts = append(facts, [2]string{"host limit", humanize.Comma(l.Used) + " of " + humanize.Comma(l.Limit) + " used"})
	}
	if b := a.Block; b != nil {
		facts = append(facts, [2]string{"blocked", fmt.Sprintf("%s, by %s: %s", formatTime(b.Since), b.Actor, b.Reason)})
	}
	if p := a.Purge; p != nil {
		facts = append(facts, [2]string{"purge", fmt.Sprintf("%s, by %s: %s", formatTime(p.StartedAt), p.Actor, p.Reason)})
	}
	if p := a.Progress; p != nil {
		facts = append(facts, [2]string{"progress", fmt.Sprintf("step %d of %d: %s", p.Step+1, p.Steps, p.Stage)}, [2]string{"removed", PurgeSummary(p.PurgeCounts)})
	} else if a.Purge != nil {
		facts = append(facts, [2]string{"removed", PurgeSummary(a.Purge.PurgeCounts)})
	}
	return facts
}

// BackupExpiry describes when the backup will be removed.
func BackupExpiry(b admin.RemainingBackup) string {
	switch {
	case b.PrunedAfter == 0:
		return "until you delete it"
	case b.PrunedAfterDays > 0:
		return fmt.Sprintf("until you take %d more, on %s", max(b.PrunedAfter, b.PrunedAfterDays), display.Plural(b.PrunedAfterDays, "more day"))
	case b.Until.IsZero():
		return fmt.Sprintf("until you take %d more", b.PrunedAfter)
	}
	return "until about " + b.Until.UTC().Format(time.DateOnly)
}

// PurgeSummary describes the plan or the result of a purge in one line.
func PurgeSummary(n relay.PurgeCounts) string {
	s := fmt.Sprintf("%s, %s to it, %d from it", display.Plural(n.Keys, "key"), display.Plural(n.Received, "item"), n.Sent)
	if n.Notices > 0 {
		s += "; " + display.Plural(n.Notices, "expiry notice") + " sent"
	}
	if n.SendersFull > 0 {
		s += "; " + display.Plural(n.SendersFull, "notice") + " not sent because the sender's queue is full"
	}
	return s
}

// RemainsLines describes what remains. It returns nil for a nil receiver.
func RemainsLines(r *admin.Remains) (lines []string) {
	switch {
	case r == nil:
		return nil
	case len(r.Backups) > 0:
		lines = append(lines, "backups that may still contain the account:")
	case len(r.Unlisted) == 0:
		lines = append(lines, "no listed backup contains the account")
	}
	for _, b := range r.Backups {
		lines = append(lines, "  "+BackupExpiry(b)+": "+b.Path)
	}
	for _, problem := range r.Unlisted {
		lines = append(lines, "cannot list backups, which may contain the account: "+problem)
	}
	lines = append(lines, "a purge also keeps:")
	for _, what := range r.Other {
		lines = append(lines, "  "+what)
	}
	return lines
}
