package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Event is an entry of the host's audit: something that happened to its keys,
// its peers or its mail that nobody asked for just then.
type Event struct {
	At     time.Time `json:"at"`
	Event  string    `json:"event"`
	Detail string    `json:"detail"`
}

// Audit returns the newest entries, newest first; of one event, or of all for "".
func (h *Host) Audit(ctx context.Context, event string, limit int) (events []Event, err error) {
	return hostdb.ReadValue(ctx, h.db, func(t *tx) ([]Event, error) {
		return hostdb.Collect(t, func(e *Event) []any { return []any{hostdb.ScanMillis(&e.At), &e.Event, &e.Detail} },
			"SELECT at, event, detail FROM audit WHERE ?1 = '' OR event = ?1 ORDER BY id DESC LIMIT ?2", event, limit)
	})
}
