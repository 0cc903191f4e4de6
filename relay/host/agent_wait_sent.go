package host

import (
	"cmp"
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// WaitUntilSent waits until the relay or the peer has the message id, for every host that it was
// sent to. It returns ErrNoMail after w.Timeout. If the message can no longer reach one of the hosts,
// it still waits for the others, and the error then matches ErrUndelivered.
func (a Agent) WaitUntilSent(ctx context.Context, id string, w Wait) error {
	return a.repeatUntilMail(ctx, &w, func() (bool, error) {
		return a.host.db.ReadValue(ctx, func(t *hostdb.Tx) (bool, error) { return a.host.hasLeft(t, id) })
	})
}

func (h *Host) hasLeft(t *hostdb.Tx, id string) (bool, error) {
	m, err := h.loadDestinations(t, id)
	if err != nil {
		return false, err
	}
	var failure error
	for _, r := range m.Routes {
		switch r.State {
		case "undelivered", "unconfirmed":
			failure = cmp.Or(failure, r.failure())
		case "queued":
			gone, err := h.explainDeadRoute(t, id, r)
			if err != nil || gone == "" {
				return false, err
			}
			failure = cmp.Or(failure, fmt.Errorf("%w to %s: %s", ErrUndelivered, r.Host, gone))
		}
	}
	return failure == nil, failure
}
