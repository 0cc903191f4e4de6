package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Pruned is the result of Prune.
type Pruned struct {
	Removed int64 `json:"removed"`
	Kept    struct {
		Outbox int64 `json:"outbox"` // still queued, or accepted by a relay and not confirmed
		Open   int64 `json:"open"`   // not acked in every local mailbox
	} `json:"kept"`
}

// Prune removes messages older than age that are acked in every local mailbox and are not
// awaiting delivery, and returns their space to the file system. It keeps their IDs
// permanently to detect duplicates, because a sender or relay can be restored from a backup
// of any age.
func (h *Host) Prune(ctx context.Context, age time.Duration) (out Pruned, err error) {
	counts, err := h.db.Prune(ctx, h.now().Add(-age).UnixMilli())
	out.Removed, out.Kept.Outbox, out.Kept.Open = counts.Removed, counts.Waiting, counts.Open
	return out, err
}

func (h *Host) prunedMailboxes(t *tx, e wire.Envelope, origin string) ([]string, error) {
	boxes, known, err := hostdb.PrunedMailboxes(t, e.ID, origin)
	if err != nil || known {
		return boxes, err
	}
	return h.localRecipients(t, e)
}
