package hostdb

import "github.com/agentmbx/agentmbx/relay/display"

// maxAudit is how many entries are kept.
const maxAudit = 10_000

// Audit writes an entry and drops the oldest one over the limit.
func Audit(t *Tx, event, detail string) error {
	if err := t.Exec("INSERT INTO audit (at, event, detail) VALUES (?, ?, ?)", t.Now, event, display.Line(detail[:min(len(detail), 500)])); err != nil {
		return err
	}
	return t.Exec("DELETE FROM audit WHERE id <= (SELECT max(id) FROM audit) - ?", maxAudit)
}
