package host

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// RetryFailedPushes makes the mail due whose last push has failed. Otherwise [Host.Once] would skip it,
// and could not show whether the relay accepts mail again.
func (h *Host) RetryFailedPushes(ctx context.Context) error {
	return h.db.WriteIf(ctx, hostdb.AnyFailedPush, hostdb.RetryFailedPushes)
}

// CheckRelayUse returns an error that matches ErrRelayUnusable if a relay is set, and r, the result
// of [Host.Once], shows that it could not be used. The relay's rejection of single messages, as for
// a peer's full queue, is not such a failure.
func (h *Host) CheckRelayUse(ctx context.Context, r RelayReport) error {
	switch {
	case h.relayURL() == "":
		return nil
	case r.State == "": // no pass has run
		return fmt.Errorf("%w: %s", ErrRelayUnusable, errLeft.detail)
	case !hostdb.IsWorking(r.State):
		return fmt.Errorf("%w (%s): see agentmbx doctor", ErrRelayUnusable, r.State)
	case r.Failed == 0:
		return nil
	}
	// The state is that of the last round, which does not repeat a failed push.
	failed, err := h.db.ReadValue(ctx, hostdb.AnyFailedPush)
	if failed {
		return fmt.Errorf("%w to send mail: see agentmbx sent", ErrRelayUnusable)
	}
	return err
}
