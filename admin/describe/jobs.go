package describe

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Job describes a job's schedule and last run. running says whether a relay runs the schedule.
func (d Describer) Job(j jobs.State, running bool) (list Facts) {
	next, detail := d.Time(j.Next), ""
	switch {
	case j.Running != nil:
		next = "running, started " + d.Time(j.Running.StartedAt)
	case !running:
		next = "relay not running"
	case !j.Next.IsZero() && !j.Next.After(d.Now):
		next = "now"
	}
	list.add("job", j.Name)
	list.add("schedule", cmp.Or(j.Schedule, "on request"))
	list.add("next", next)
	if r := j.Last; r != nil {
		list.addAs(criticalIf(r.Outcome != store.OutcomeOK), "last", r.Outcome)
		list.add("ended", d.Time(r.FinishedAt))
		detail = r.Detail
	}
	if j.Wanted != "" {
		detail = join("; ", "requested after "+j.Wanted, detail)
	}
	return append(list, Fact{Label: "detail", Value: detail})
}

// Run describes a finished run in one line.
func Run(r jobs.Run) string {
	took := ""
	if !r.FinishedAt.IsZero() {
		took = " in " + r.FinishedAt.Sub(r.StartedAt).Round(time.Millisecond).String()
	}
	return fmt.Sprintf("%s: run %d %s%s: %s", r.Job, r.ID, r.Outcome, took, cmp.Or(r.Detail, "done"))
}

// Manifest describes a backup.
func (d Describer) Manifest(m backup.Manifest) (list Facts) {
	list.add("backup", m.File)
	list.add("off-site", m.Offsite)
	size := display.Size(m.Bytes)
	if m.Compressed() {
		size += ", compressed from " + display.Size(m.PlainBytes)
	}
	list.add("size", size)
	list.add("sha256", m.SHA256)
	list.add("contains", fmt.Sprintf("%s (%s), %s", display.Plural(m.Items, "item"), display.Size(m.ItemBytes), display.Plural(m.Enrolments, "host")))
	list.add("epoch", m.Epoch)
	list.add("relay key", m.Fingerprint+" (not in the backup: keep it elsewhere)")
	taken := d.Time(m.At)
	if m.Verified {
		taken += ", verified"
	}
	list.add("taken", taken)
	if m.AfterRestore {
		list.add("note", "taken after a restore, so it is a copy of the restored store")
	}
	if m.NewHosts {
		list.add("note", "taken for new hosts, so the next backup replaces it")
	}
	if m.Encrypted {
		list.add("encrypted", "yes, with age")
	}
	if strings.HasSuffix(m.Restore, identityFlag) {
		list.add("identity", "if it is in the relay's settings, as after relay init, restore without --identity")
	}
	if m.Redacted {
		list.add("redacted", "yes: alerts were omitted")
	}
	if m.Redacted && m.Items > 0 {
		list.addAs(health.Warning, "WARNING", "version "+m.Version+" has kept the subjects of mail in this redacted backup")
	} else if m.Redacted {
		list.add("also omitted", "all mail and receipts, with their subjects, tags and notes")
		list.add("remains", "metadata: host, account and mailbox names, keys, addresses, who wrote to whom and when, and the relay log")
	}
	for _, path := range m.Removed {
		list.add("removed", path+" (to free disk space)")
	}
	for _, path := range m.Pruned {
		list.add("removed", path)
	}
	list.add("restore with", m.Restore)
	list.addAs(health.Warning, "WARNING", m.Warning)
	return list
}
