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
	entries, err := hostdb.ReadValue(ctx, h.db, func(t *tx) ([]hostdb.AuditEntry, error) { return hostdb.AuditLog(t, event, limit) })
	events = make([]Event, len(entries))
	for i, e := range entries {
		events[i] = Event(e)
	}
	return events, err
}
