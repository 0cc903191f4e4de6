package drill

import "github.com/agentmbx/agentmbx/backup"

// Values of [Options.Source], which describe the file that was drilled.
const (
	FromFile   = "a file that was named"
	FromBackup = "the newest verified backup"
	FromNone   = "a fresh copy: there is no backup yet"
	FromFresh  = "a fresh copy: the backups are encrypted and no identity opens them here"

	FromOffsite     = "the off-site copy"
	FromOffsiteTwin = "a local backup with the off-site copy's hash: there is no space to download it"
	FromOffsiteHash = "the off-site copy, hash only: no identity is set, so it was not restored"
)

// FirstFault describes the first failed check, or returns "" if there is none.
func (r Receipt) FirstFault() string { return backup.Report{Checks: r.Checks}.Fault() }
