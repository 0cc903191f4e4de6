package screens

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// recoveryLabelCells is the width of the labels in the recovery panel.
const recoveryLabelCells = 10

// drawRecovery draws the panel that shows whether the relay could be recovered.
func (m overview) drawRecovery(w, h int) []string {
	inner, panel := m.Sized(w, h).Inside(), m.Panel("Recovery")
	cells := inner.Width - recoveryLabelCells
	var lines []string
	add := func(label, styled string) {
		lines = append(lines, m.Theme.Faint(widget.Fit(label, recoveryLabelCells))+styled)
	}
	plain := func(text string, tone widget.Tone) string { return m.Theme.Paint(tone, widget.Truncate(text, cells)) }
	add("backups", m.backupsText(cells))
	add("off-site", plain(m.offsiteState()))
	add("drill", plain(m.drillState()))
	add("disk", m.diskText(cells))
	switch f := m.data.Forecast; {
	case m.data.runsErr != nil:
		panel.Note = "no history: " + m.data.runsErr.Error()
	case f != nil && len(lines) == inner.Height:
		panel.Position = "grows to " + display.Size(f.Store+int64(f.Backups)*f.Backup)
	}
	mail := describe.WaitingMail(m.data.Offsite)
	mailText := kit.Join(" ", mail.Label, mail.Value)
	if len(lines) == inner.Height {
		if panel.Position != "" { // the border has no space for both in full
			mailText = strings.TrimPrefix(mailText, "waiting ")
		}
		panel.Note = cmp.Or(panel.Note, mailText)
		return panel.Draw(panel.Padded(lines), w, h)
	}
	if mailText != "" {
		add("bucket", m.Paint(mail.Severity, widget.Truncate(mailText, cells)))
	}
	add("next", plain(kit.Join(", ", m.nextRun(admin.JobBackup), m.nextRun(admin.JobDrill)), widget.Plain))
	for _, f := range m.Describer().Status(m.data.Status, true) {
		if f.Label == "forecast" {
			for _, l := range widget.Wrap(f.Value, cells, inner.Height-len(lines)) {
				add(f.Label, m.Paint(f.Severity, l))
				f.Label = ""
			}
		}
	}
	return panel.Draw(panel.Padded(lines), w, h)
}

// backupsText draws a mark for each recent run of the backup job, and the age of the newest backup.
func (m overview) backupsText(cells int) (marks string) {
	for _, r := range slices.Backward(m.data.backupRuns) {
		switch {
		case r.Outcome == "":
			marks += m.Theme.Faint("…")
		case workflow.RunError(r) != nil:
			marks += m.Theme.Alarm("✗")
		default:
			marks += m.Theme.Good("✓")
		}
	}
	if marks != "" {
		marks += " "
	}
	newest := m.data.Backup
	if newest == nil && m.data.Offsite != nil {
		newest = m.data.Offsite.Backup
	}
	if cells -= widget.Width(marks); newest == nil {
		return marks + m.Theme.Warn(widget.Truncate("none yet", cells))
	}
	text, tone := m.flagged(m.Ago(newest.Receipt.At), health.AreaBackups)
	return marks + m.Theme.Paint(tone, widget.Truncate(text, cells))
}

// flagged puts the label of an active condition before the text of its area's row.
func (m overview) flagged(text string, area health.Area) (string, widget.Tone) {
	for _, c := range m.data.Conditions {
		if kind := health.Lookup(c.ID); kind.Area == area {
			return kind.Label + "; " + text, widget.Alarm
		}
	}
	return text, widget.Plain
}

func (m overview) offsiteState() (string, widget.Tone) {
	switch o := m.data.Offsite; {
	case m.data.ReadOnlyBucket != "":
		return "read-only: no uploads", widget.Warn
	case o == nil && m.data.Setup == nil: // this process may lack the relay's settings
		return "unknown", widget.Plain
	case o == nil:
		return "none: set MBX_BACKUP_URL", widget.Warn
	case o.Error != "":
		return "✗ " + o.Error, widget.Alarm
	case o.CheckedAt.IsZero():
		return "not listed yet", widget.Warn
	case o.Backup == nil:
		return "no backup yet", widget.Warn
	default:
		return m.flagged(m.Ago(o.Backup.Receipt.At)+", "+display.Plural(o.Backups, "backup"), health.AreaOffsite)
	}
}

func (m overview) drillState() (string, widget.Tone) {
	d, job := m.data.Drill, m.data.Job(admin.JobDrill)
	if job != nil && job.Running != nil {
		return "running now", widget.Plain
	}
	// A run that could not start has no report, and must not hide behind an earlier one that passed.
	failed := job != nil && job.Last != nil && job.Last.Outcome != store.OutcomeOK
	hasLaterReport := failed && d != nil && d.At.After(job.Last.StartedAt)
	if failed && !hasLaterReport {
		return "✗ " + job.Last.Outcome + " " + m.Ago(job.Last.StartedAt), widget.Alarm
	}
	switch {
	case d == nil:
		return "none yet", widget.Warn
	case !d.Passed:
		return "✗ failed " + m.Ago(d.At), widget.Alarm
	case d.Source == drill.FromOffsiteHash:
		return "hash only, " + m.Ago(d.At), widget.Warn
	}
	return m.flagged(fmt.Sprintf("passed %s in %s", m.Ago(d.At), drill.FormatSeconds(d.RTO)), health.AreaDrill)
}

// diskText draws how full the store's volume is.
func (m overview) diskText(cells int) string {
	s := m.data.Store
	if s.Disk <= 0 || m.data.Backend == admin.BackendPostgreSQL {
		return widget.Truncate(display.Size(s.Data)+" of data", cells)
	}
	text, tone := display.Size(s.Free)+" free", widget.Chart
	if whole := text + " of " + display.Size(s.Disk); len(whole)+12 <= cells {
		text = whole
	}
	if s.Low {
		text, tone = "FULL: "+text, widget.Alarm
	}
	gauge := widget.Gauge(1-float64(s.Free)/float64(s.Disk), min(20, cells-len(text)-1))
	return kit.Join(" ", m.Theme.Paint(tone, gauge), widget.Truncate(text, cells))
}

func (m overview) nextRun(job string) string {
	switch j := m.data.Job(job); {
	case j == nil:
		return ""
	case j.Next.IsZero():
		return job + " on request"
	case !j.Next.After(m.Now):
		return job + " due now"
	default:
		return job + " " + m.Ago(j.Next)
	}
}
