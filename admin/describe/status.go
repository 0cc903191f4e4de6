package describe

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Status describes how a relay is set up and what state it is in, apart from st.Problems.
// running is false for the store of a stopped relay.
func (d Describer) Status(st admin.Status, running bool) (list Facts) {
	uptime := "not running"
	if st.Backend == admin.BackendPostgreSQL { // any uptime would be that of one process
		uptime = replicaSummary(st) + ", on PostgreSQL"
	} else if running {
		uptime = "up " + display.Approx(max(d.Now.Sub(st.StartedAt), 0))
	}
	list.add("relay", st.Version+", "+uptime)
	list.add("relay key", st.Fingerprint)
	list.addListeners(st.Setup)
	if m := st.Move; m != nil {
		list.addAs(health.Warning, "moving to", m.URL+" since "+display.Time(m.Since))
	}
	if st.Edge != nil {
		list.add("cloudflare", fmt.Sprintf("%d of %s had the CF-Connecting-IP header", st.Edge.Cloudflare, display.Plural(st.Edge.Calls, "host request")))
	}
	list.addEnrolment(st)
	d.addIssuer(&list, st.Issuer)
	list.add("hosts", HostCounts(st))
	list.add("queued", join("; ", display.Plural(st.Totals.Items, "item")+", "+display.Size(st.Totals.Bytes), countIfAny(st.Totals.Held, "of them held")))
	if st.Maintenance != nil {
		list.addAs(health.Warning, "maintenance", st.Maintenance.String())
	}
	list.addDisk(st)
	list.addForecast(st.Forecast)
	d.addBackup(&list, st)
	d.addOffsite(&list, st)
	d.addDrill(&list, st)
	list.addMonitoring(st)
	list.addEvidence(st.Evidence)
	for _, c := range st.Conditions {
		if health.Lookup(c.ID).InStatus {
			list.addAs(health.Warning, "notice", c.Text)
		}
	}
	return list
}

// StatusDetails describes what only a diagnosis needs. where names the store, and may be "".
func (d Describer) StatusDetails(st admin.Status, where string) (list Facts) {
	backend := "SQLite"
	if st.Backend == admin.BackendPostgreSQL {
		backend, where = "PostgreSQL", ""
	} else {
		list.add("long polls", fmt.Sprint(st.LongPolls))
	}
	list.add("store", fmt.Sprintf("%s (schema %d)", join(" in ", backend, where), st.Schema))
	list.add("created", d.timeIfSet(st.CreatedAt))
	list.add("epoch", st.Epoch)
	list.add("last write", d.Time(st.Heartbeat))
	if st.Memory != nil {
		list.add("memory", st.Memory.String())
	}
	return list
}

// Refusals describes the pushes that the relay has turned away. It is empty if there are none.
func (d Describer) Refusals(v admin.Overview) (list Facts) {
	if v.Refused > 0 {
		list.add("refused", display.PluralOf(v.Refused, "push", "pushes")+" in the quarantine")
	}
	if r := v.Rejected; r.Count > 0 {
		list.add("rejected", fmt.Sprintf("%s, the last %s; see agentmbx relay admin rejections", display.Plural(r.Count, "item"), d.age(r.LastAt)))
	}
	return list
}

func countIfAny(n int64, what string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d %s", n, what)
}

func (list *Facts) addEnrolment(st admin.Status) {
	switch {
	case st.Enrolment == relay.EnrolOpen:
		list.addAs(health.Warning, "enrolment", "open: any host that can reach the relay may enrol")
	case st.Enrolment == relay.EnrolByApproval:
		list.add("enrolment", "private: a host needs an invite or your approval")
	case st.Enrolment == relay.EnrolByAccount:
		list.add("enrolment", "hosted: a host needs an account token")
	case st.Backend == admin.BackendPostgreSQL:
		list.add("enrolment", "unknown: only a replica can report who may enrol; run this command on a replica's machine")
	}
	if st.Pending > 0 {
		list.addAs(health.Warning, "approval", fmt.Sprintf("%d waiting: see agentmbx relay admin hosts pending", st.Pending))
	}
}

func (d Describer) addIssuer(list *Facts, st *relay.IssuerState) {
	if st == nil {
		return
	}
	keys, severity := "no keys yet", warningIf(st.Trouble != "")
	if !st.FetchedAt.IsZero() {
		keys = display.Plural(len(st.Keys), "key") + ", fetched " + d.age(st.FetchedAt)
	}
	if !st.Usable {
		keys, severity = keys+"; new hosts are refused", health.Critical
	}
	if st.Trouble != "" {
		keys += "; the last fetch failed: " + st.Trouble
	}
	list.addAs(severity, "issuer", st.Issuer+", "+keys)
}

func (list *Facts) addDisk(st admin.Status) {
	s := st.Store
	text := fmt.Sprintf("%s used, %s free", display.Size(s.Data+s.Log), display.Size(s.Free))
	if st.Backend == admin.BackendPostgreSQL {
		text = display.Size(s.Data) + " used; free space is unknown"
	}
	if s.Low {
		text = "nearly full: " + text
	}
	list.addAs(criticalIf(s.Low), "disk", text)
}

func (list *Facts) addForecast(f *admin.Forecast) {
	if f == nil {
		return
	}
	text := display.Size(f.Store) + " of data"
	if f.Backups > 0 {
		text += " and " + display.Size(int64(f.Backups)*f.Backup) + " of backups"
	}
	text += " at " + humanize.Comma(f.ItemsPerDay) + " " + display.Agree(f.ItemsPerDay, "item", "items") + " a day"
	fits := true
	for _, v := range f.Volumes {
		subject := "the volume"
		if v.Name == admin.VolumeBackups {
			subject = "the backup folder"
		}
		text += fmt.Sprintf("; %s needs %s of %s available", subject, display.Size(v.Needed), display.Size(v.Available))
		if v.Fits() && v.Needed > v.Available {
			text += ", so only the bucket will have the older backups"
		}
		if v.Fits() && v.ForUndo > v.Available {
			text += "; a restore and its undo need " + display.Size(v.ForUndo)
		}
		fits = fits && v.Fits()
	}
	list.addAs(warningIf(!fits), "forecast", text)
}

// nextRun says when a job runs next.
func (d Describer) nextRun(st admin.Status, job string) string {
	switch j := st.Job(job); {
	case j == nil:
		return ""
	case j.Running != nil:
		return "running now"
	case j.Next.IsZero():
		return "on request only"
	case !j.Next.After(d.Now):
		return "due now"
	default:
		return "next in " + display.Approx(j.Next.Sub(d.Now))
	}
}

func (d Describer) addBackup(list *Facts, st admin.Status) {
	newest := st.Backup
	if newest == nil && st.Offsite != nil {
		newest = st.Offsite.Backup
	}
	last := "none yet"
	if newest != nil {
		encryption := "not encrypted"
		if newest.Receipt.Compressed() {
			encryption = "compressed and encrypted"
		} else if newest.Receipt.Encrypted {
			encryption = "encrypted"
		}
		last = fmt.Sprintf("verified %s, %s, %s", d.age(newest.Receipt.At), display.Size(newest.Receipt.Bytes), encryption)
	}
	list.addAs(warningIf(newest == nil), "backup", join("; ", last, d.nextRun(st, admin.JobBackup), backupNotes(st.Job(admin.JobBackup))))
}

// backupNotes returns what the last good run of the backup job reported beyond its success,
// such as old versions that remain in the bucket.
func backupNotes(j *jobs.State) string {
	if j == nil || j.LastOK == nil {
		return ""
	}
	notes := strings.Split(j.LastOK.Detail, "; ")[1:] // the first part describes the file
	isRoutine := func(note string) bool { return note == "uploaded and checked" || strings.HasPrefix(note, "removed ") }
	return join("; ", slices.DeleteFunc(notes, isRoutine)...)
}

func (d Describer) addOffsite(list *Facts, st admin.Status) {
	o := st.Offsite
	switch {
	case st.ReadOnlyBucket != "":
		list.addAs(health.Warning, "off-site", st.ReadOnlyBucket+": read-only (MBX_BACKUP_READ_ONLY); backups and revocations are not uploaded")
		return
	case o == nil && st.Setup == nil: // this process may lack the relay's settings
		return
	case o == nil:
		list.addAs(health.Warning, "off-site", "none: backups stay on the relay's machine; set MBX_BACKUP_URL")
		return
	}
	backups, revocations := "no backup yet", "up to date"
	switch {
	case o.CheckedAt.IsZero():
		backups = "not listed yet"
	case o.Backup != nil:
		backups = fmt.Sprintf("%s, the newest %s old", display.Plural(o.Backups, "backup"), display.Approx(o.Backup.Age))
	}
	switch {
	case o.Lag > 0:
		revocations = fmt.Sprintf("%.0fs behind", math.Ceil(o.Lag))
	case o.RevocationsAt.IsZero():
		revocations = "not uploaded yet"
	}
	text, mail := fmt.Sprintf("%s: %s; revocations %s", o.URL, backups, revocations), WaitingMail(o)
	if mail.Value != "" {
		text += "; " + mail.Label + " " + mail.Value
	}
	list.addAs(warningIf(o.Backup == nil || o.Error != "" || mail.Severity != ""), "off-site", text)
}

// WaitingMail says how far the bucket's copy of the waiting mail lags. It returns a zero Fact if
// o is nil, or if the relay does not report that.
func WaitingMail(o *admin.OffsiteStatus) Fact {
	if o == nil || o.Mail == nil {
		return Fact{}
	}
	m := o.Mail
	f := Fact{Label: "waiting mail", Value: "up to date", Severity: warningIf(m.Error != "")}
	switch {
	case !m.On:
		f.Value = "not copied (off)"
	case m.Lag > 0:
		f.Value = fmt.Sprintf("%.0fs behind", math.Ceil(m.Lag))
	case m.Error != "":
		f.Value = "not copied"
	case m.Through.IsZero():
		f.Value = "not copied yet"
	}
	return f
}

func (d Describer) addDrill(list *Facts, st admin.Status) {
	last, severity := "none yet", health.Warning
	switch j := st.Job(admin.JobDrill); {
	case j == nil:
		return
	case j.Last == nil:
	case j.Last.Outcome != store.OutcomeOK:
		last, severity = j.Last.Outcome+" "+d.age(j.Last.StartedAt), health.Critical
	case strings.Contains(j.Last.Detail, drill.Receipt{Passed: true, Source: drill.FromOffsiteHash}.Verdict()):
		last = "checked only the off-site hash " + d.age(j.Last.StartedAt)
	default:
		last, severity = "passed "+d.age(j.Last.StartedAt), ""
	}
	list.addAs(severity, "drill", join("; ", last, d.nextRun(st, admin.JobDrill)))
}

func (list *Facts) addEvidence(counts *evidence.Counts) {
	if counts == nil {
		return
	}
	n := counts.ByState
	due, poison := n[evidence.Pending]+n[evidence.InFlight]+n[evidence.Failed], n[evidence.Poison]
	list.addAs(criticalIf(poison > 0), "evidence", join("; ", countIfAny(poison, "cannot be projected"), countIfAny(due, "to be projected")))
}

// replicaSummary describes the live replicas of a relay on PostgreSQL in a few words.
func replicaSummary(s admin.Status) string {
	count := display.Plural(s.Replicas, "replica")
	switch {
	case s.Replicas == 0:
		return "no replica is running"
	case s.Leader == nil:
		return count + ", no leader"
	case s.Replicas > 1 && s.Replica != "":
		return count + ", leader " + display.Line(s.Leader.Name) + "; seen from " + display.Line(s.Replica)
	default:
		return count + ", leader " + display.Line(s.Leader.Name)
	}
}

// ReplicaRole returns "leader", "follower", or "silent" for a replica that is not live.
func ReplicaRole(r admin.Replica) string {
	switch {
	case !r.Live:
		return "silent"
	case r.Leader:
		return "leader"
	}
	return "follower"
}
