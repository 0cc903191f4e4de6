package rekey

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
)

// Result is what "relay rekey --json" prints for a [Replacement]. It has no secrets.
type Result struct {
	DryRun   bool   `json:"dry_run,omitempty"`
	Relay    string `json:"relay"`
	Resumed  bool   `json:"resumed,omitempty"` // an earlier run began it
	Finished bool   `json:"finished"`          // otherwise the command must be run again
	From     string `json:"from"`              // the relay key's fingerprint
	// To and Recipient are "" for a key that stays. They are also "" in a dry run that resumes
	// nothing, because the real run generates other keys.
	To        string   `json:"to,omitempty"`
	Recipient string   `json:"recipient,omitempty"`
	Variables []string `json:"variables"` // names only

	Backup     *backup.Manifest  `json:"backup,omitempty"`
	Drill      *drill.Receipt    `json:"drill,omitempty"`
	OldBackups []backup.Decision `json:"old_backups,omitempty"` // as "backups prune --old-keys --dry-run" lists them
	Notes      []string          `json:"notes,omitempty"`       // about those backups
	Save       []string          `json:"save,omitempty"`        // the files to copy to a safe place
	Confirm    string            `json:"confirm_on_hosts,omitempty"`
}

// Preview returns the result of a dry run.
func (r *Replacement) Preview() Result {
	result := r.newResult()
	result.DryRun = true
	if !r.resumed {
		result.To, result.Recipient = "", ""
	}
	return result
}

func (r *Replacement) newResult() Result {
	result := Result{Relay: r.platform.describe().name, Resumed: r.resumed, From: r.From, To: r.To, Recipient: r.Recipient}
	for _, v := range r.listVariables() {
		result.Variables = append(result.Variables, v.name)
	}
	return result
}

// shortRecipient keeps a classic recipient whole, and shortens a post-quantum one.
func shortRecipient(recipient string) string {
	const classicLength = 62
	if len(recipient) <= classicLength {
		return recipient
	}
	return recipient[:classicLength-1] + "…"
}

func row(label, text string) string { return fmt.Sprintf("%-12s %s", label, text) }

// DescribePlan returns the lines that the operator confirms.
func (r *Replacement) DescribePlan() []string {
	d := r.platform.describe()
	lines := []string{"Replace the keys of " + d.name + ":"}
	save := "save the new keys in " + r.folder.path
	if r.resumed {
		lines = []string{fmt.Sprintf("Finish replacing the keys of %s, which began at %s:", d.name, r.Began.Format(time.RFC3339))}
		save = "use the keys in " + r.folder.path + "; if those may be stolen too, run this command once more afterwards"
	}
	if r.To != "" {
		lines = append(lines, row("relay key", r.From+" is replaced; every host stops until its owner confirms the new key, and its mail waits"))
	}
	for _, recipient := range r.FormerRecipients {
		lines = append(lines, row("backup key", shortRecipient(recipient)+" no longer decrypts new backups"))
	}
	if r.isIdentityOffRelay() {
		lines = append(lines, row("identity", "the relay has none, and gets none"))
	} else if r.Recipient != "" {
		lines = append(lines, row("identity", "the relay keeps its old identities, to read older backups"))
	}
	set := "set " + strings.Join(r.newResult().Variables, ", ")
	if d.envFile != "" {
		set += " in " + d.envFile
	}
	for i, step := range []string{save, set, d.restart, "take a backup, and drill it"} {
		lines = append(lines, row(fmt.Sprint("step ", i+1), step))
	}
	return lines
}

// DescribeResult returns the lines that end a replacement.
func (r *Replacement) DescribeResult(result Result) (lines []string) {
	if r.To != "" {
		lines = append(lines, row("relay key", r.To+", was "+r.From))
	}
	if r.Recipient != "" {
		lines = append(lines, row("backup key", shortRecipient(r.Recipient)))
	}
	if result.Backup != nil {
		lines = append(lines, row("backup", result.Backup.File))
	}
	if result.Backup != nil && result.Backup.Offsite != "" {
		lines = append(lines, row("off-site", result.Backup.Offsite))
	}
	if result.Drill != nil {
		lines = append(lines, row("drill", "passed on "+result.Drill.Source))
	}
	for _, d := range result.OldBackups {
		lines = append(lines, row("old backup", d.Path+": "+d.Why))
	}
	for _, note := range result.Notes {
		lines = append(lines, row("note", note))
	}
	for i, step := range r.listNextSteps(result) {
		lines = append(lines, "", fmt.Sprintf("%d. %s", i+1, step[0]))
		for _, line := range step[1:] {
			lines = append(lines, "     "+line)
		}
	}
	return lines
}

// listNextSteps returns a sentence for each step, followed by its files or command.
func (r *Replacement) listNextSteps(result Result) [][]string {
	save := "Save this in a password manager now. You cannot restore a new backup without it:"
	if len(result.Save) > 1 {
		save = "Save these in a password manager now. You cannot restore a new backup without the new keys:"
	}
	steps := [][]string{append([]string{save}, result.Save...)}
	if sealed := slices.DeleteFunc(slices.Clone(result.Variables), func(name string) bool { return !slices.Contains(r.sealed, name) }); len(sealed) > 0 {
		steps = append(steps, append([]string{"Check in Railway's dashboard that these variables are still sealed:"}, sealed...))
	}
	if result.Confirm != "" {
		steps = append(steps, []string{"Send this to each host's owner over a trusted channel. Their mail waits until they run it:", result.Confirm},
			[]string{"Replace the unused invite and pairing links, and each pipeline's job link. They name the old key."})
	}
	if len(result.OldBackups) > 0 || len(result.Notes) > 0 {
		steps = append(steps, []string{"If an old key was stolen, delete the backups that it protects:",
			r.platform.describe().prefix + strings.Join(r.withIdentity("agentmbx relay backups prune --old-keys"), " ")})
	}
	if r.keepsFolder() && result.Finished {
		steps = append(steps, []string{"Compare the saved copies with the files, and then delete the folder " + r.folder.path + "."})
	}
	return steps
}
