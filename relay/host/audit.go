package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Event is an entry in the host's audit log, which records changes and problems that
// concern its keys, peers and mail.
type Event struct {
	At     time.Time `json:"at"`
	Event  string    `json:"event"`
	Detail string    `json:"detail"`
}

// Audit returns up to limit audit entries, newest first. If event is not empty, it returns
// only entries of that type.
func (h *Host) Audit(ctx context.Context, event string, limit int) (events []Event, err error) {
	return hostdb.ReadValue(ctx, h.db, func(t *tx) ([]Event, error) {
		return hostdb.Collect(t, func(e *Event) []any { return []any{hostdb.ScanMillis(&e.At), &e.Event, &e.Detail} },
			"SELECT at, event, detail FROM audit WHERE ?1 = '' OR event = ?1 ORDER BY id DESC LIMIT ?2", event, limit)
	})
}
