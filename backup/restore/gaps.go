package restore

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The bucket has neither enrolments nor log entries. If the store is lost, a restore can
// therefore only say which of them are missing.

// LogGap is a period for which the relay log may lack entries.
type LogGap struct {
	From  time.Time `json:"from,omitzero"` // zero if all earlier entries are missing
	Until time.Time `json:"until"`
}

// Contains reports whether at is in the period.
func (g LogGap) Contains(at time.Time) bool { return !at.Before(g.From) && at.Before(g.Until) }

// MissingLog returns the period whose log entries the restore could not preserve, if there is one.
func (r Receipt) MissingLog() (LogGap, bool) {
	if r.LogGap != nil {
		return *r.LogGap, true
	}
	replacedNothing := r.From == "" && r.Before == nil
	return LogGap{r.TakenAt, r.At}, replacedNothing && r.TakenAt.Before(r.At)
}

// logGap returns the value of Receipt.LogGap.
func (j *job) logGap(c sqlite.MergeResult) *LogGap {
	gap := LogGap{From: j.receipt.TakenAt.UTC(), Until: c.LogResumes.UTC()}
	if j.report.Receipt == nil && !j.report.Info.Heartbeat.After(j.report.Info.CreatedAt) {
		gap.From = time.Time{} // an unused store takes the place of a backup, if the bucket has none
	}
	// A preview that could not read a damaged store does not know what the restore will merge.
	if !gap.From.Before(gap.Until) || j.current.previewErr != nil {
		return nil
	}
	return &gap
}

// lostHostWarnings names the approved hosts that the backup lacks. The advice precedes the names,
// because a channel may shorten an alert.
func lostHostWarnings(c sqlite.MergeResult) []string {
	hosts := c.LostApprovals
	if len(hosts) == 0 {
		return nil
	}
	var names []string
	for _, h := range hosts[:min(len(hosts), maxLostHostNames)] {
		if h.Name == "" {
			names = append(names, h.Fingerprint)
		} else {
			names = append(names, fmt.Sprintf("%.64q (%s)", h.Name, h.Fingerprint))
		}
	}
	list := strings.Join(names, ", ")
	if more := len(hosts) - len(names); more > 0 {
		list += fmt.Sprintf(" and %d more; to list them all, run agentmbx relay admin hosts pending --state approved --all", more)
	}
	return []string{fmt.Sprintf("the backup lacks %s: such a host gets no mail until it connects and enrols again, which needs no new approval; start the daemon, or run agentmbx daemon --once, on %s",
		display.Plural(len(hosts), "approved host"), list)}
}

// Cutoff has the times up to which a recovery has the changes of the lost store. A bucket that was
// full, slow or unreachable looks like that of an idle relay, so a recovery cannot know whether there were later ones.
type Cutoff struct {
	Mail        time.Time `json:"mail"`
	Revocations time.Time `json:"revocations"` // and the other changes in the revocation record
}

func (c Cutoff) describe() string {
	return fmt.Sprintf("mail that was accepted after %s may be missing, and so may revocations and blocks after %s",
		wire.FormatTime(c.Mail), wire.FormatTime(c.Revocations))
}

// findCutoff returns nil unless the bucket was the only source of changes after the backup.
func (j *job) findCutoff(c sqlite.MergeResult) *Cutoff {
	if j.bucket == nil || j.current.isIntact() || j.current.salvage != nil {
		return nil
	}
	inBucket := j.bucket.cutoff()
	if inBucket.Revocations.IsZero() {
		return nil
	}
	cutoff := Cutoff{Mail: j.receipt.TakenAt, Revocations: j.receipt.TakenAt}
	if len(c.Losses) == 0 && inBucket.Mail.After(cutoff.Mail) {
		cutoff.Mail = inBucket.Mail
	}
	if inBucket.Revocations.After(cutoff.Revocations) {
		cutoff.Revocations = inBucket.Revocations
	}
	return &cutoff
}
