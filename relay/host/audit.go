package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
)

// maxAudit is how many entries are kept.
const maxAudit = 10_000

// Event is an entry of the host's audit: something that happened to its keys,
// its peers or its mail that nobody asked for just then.
type Event struct {
	At     time.Time `json:"at"`
	Event  string    `json:"event"`
	Detail string    `json:"detail"`
}

// audit writes an entry and drops the oldest one over the limit.
func audit(t *tx, event, detail string) error {
	if err := t.exec("INSERT INTO audit (at, event, detail) VALUES (?, ?, ?)", t.now, event, display.Line(truncate(detail, 500))); err != nil {
		return err
	}
	return t.exec("DELETE FROM audit WHERE id <= (SELECT max(id) FROM audit) - ?", maxAudit)
}

// Audit returns the newest entries, newest first; of one event, or of all for "".
func (h *Host) Audit(ctx context.Context, event string, limit int) (events []Event, err error) {
	return readValue(ctx, h.db, func(t *tx) ([]Event, error) {
		return collect(t, func(e *Event) []any { return []any{scanMillis(&e.At), &e.Event, &e.Detail} },
			"SELECT at, event, detail FROM audit WHERE ?1 = '' OR event = ?1 ORDER BY id DESC LIMIT ?2", event, limit)
	})
}
