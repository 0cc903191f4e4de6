package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

const maxAudit = 10_000

// PeerLeft is the event of a peer that has sent the notice of its departure.
const PeerLeft = "peer.left"

// Audit appends an entry to the audit log and deletes the oldest entries beyond maxAudit.
func Audit(t *Tx, event, detail string) error {
	if err := t.Exec("INSERT INTO audit (at, event, detail) VALUES (?, ?, ?)", t.Now, event, display.Line(detail[:min(len(detail), 500)])); err != nil {
		return err
	}
	return t.Exec("DELETE FROM audit WHERE id <= (SELECT max(id) FROM audit) - ?", maxAudit)
}

// AuditEntry is a row of the audit log.
type AuditEntry struct {
	At            time.Time
	Event, Detail string
}

// AuditLog returns up to limit entries, newest first. An empty event matches all of them.
func AuditLog(t *Tx, event string, limit int) ([]AuditEntry, error) {
	return t.Collect(func(e *AuditEntry) []any { return []any{scanMillis(&e.At), &e.Event, &e.Detail} },
		"SELECT at, event, detail FROM audit WHERE ?1 = '' OR event = ?1 ORDER BY id DESC LIMIT ?2", event, limit)
}
