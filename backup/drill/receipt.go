package drill

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Receipt is the result of a drill. It is stored in the relay log under "drill".
type Receipt struct {
	V       int            `json:"v"`    // 1
	Type    string         `json:"type"` // "relay-drill"
	At      time.Time      `json:"at"`
	File    string         `json:"file"`
	SHA256  string         `json:"sha256"`
	Source  string         `json:"source"`
	Passed  bool           `json:"passed"`
	TakenAt time.Time      `json:"taken_at,omitzero"` // see backup.Report.TakenAt
	RPO     float64        `json:"rpo_seconds"`       // age of the oldest mail that a recovery could lose; see MailCovered
	RTO     float64        `json:"rto_seconds"`       // time until the restored relay responded, plus the reading of any waiting mail
	Took    float64        `json:"took_seconds"`
	Items   int64          `json:"items"` // queued and held items of real hosts
	Checks  []backup.Check `json:"checks"`
	Removed []string       `json:"removed_for_room,omitempty"` // local copies of backups that were dropped to free space for the drill
	// MailCovered is set if RPO allows for the waiting mail in the bucket. Otherwise RPO is the backup's age.
	MailCovered bool `json:"mail_covered,omitempty"`
}

// CoverMail records that the bucket has all the waiting mail that is older than lag.
func (r *Receipt) CoverMail(lag time.Duration) {
	r.RPO, r.MailCovered = min(r.RPO, lag.Seconds()), true
}

// AddRestoreTime adds the time of a step that a recovery would take before the relay responds.
func (r *Receipt) AddRestoreTime(d time.Duration) {
	r.RTO += d.Seconds()
	r.Took += d.Seconds()
}

// Values of [Options.Source], which describe the file that was drilled.
const (
	FromFile   = "a file that was named"
	FromBackup = "the newest verified backup"
	FromNone   = "a fresh copy: there is no backup yet"
	FromFresh  = "a fresh copy: the backups are encrypted and no identity opens them here"

	FromOffsite     = "the off-site copy"
	FromOffsiteTwin = "a local backup with the off-site copy's hash: there is no space to download it"
	// FromOffsiteHash is a stored format: it marks a logged drill as one that restored nothing.
	FromOffsiteHash = "the off-site copy, hash only: no identity is set, so it was not restored"
)

// Failed lists the names of the checks that failed.
func (r Receipt) Failed() (names []string) {
	for _, c := range r.Checks {
		if !c.OK {
			names = append(names, c.Name)
		}
	}
	return names
}

// FirstFault describes the first failed check, or returns "" if there is none.
func (r Receipt) FirstFault() string { return backup.Report{Checks: r.Checks}.Fault() }

// Verdict summarises the drill in one line.
func (r Receipt) Verdict() string {
	if failed := r.Failed(); len(failed) > 0 {
		return fmt.Sprintf("failed: %d of %s: %s", len(failed), display.Plural(len(r.Checks), "check"), strings.Join(failed, ", "))
	}
	if !r.Passed {
		return "not finished"
	}
	if r.Source == FromOffsiteHash { // a stored format: a status searches the detail of the last run for this text
		return "checked only the hash of the off-site copy: set MBX_BACKUP_AGE_IDENTITY to rehearse its restore"
	}
	age, loss := r.RPO, ""
	if r.MailCovered {
		age, loss = max(r.At.Sub(r.TakenAt), 0).Seconds(), "; at most "+FormatSeconds(r.RPO)+" of waiting mail would be lost"
	}
	return fmt.Sprintf("passed: %s; the backup is %s old and took %s to restore%s", display.Plural(len(r.Checks), "check"), FormatSeconds(age), FormatSeconds(r.RTO), loss)
}

// FormatSeconds formats a number of seconds for display.
func FormatSeconds(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case d < 10*time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d < 48*time.Hour:
		return d.Round(time.Second).String()
	}
	return fmt.Sprintf("%.1f days", d.Hours()/24)
}
