package host

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// applyDiscard ends the route of a message that the relay's operator discarded, so that it is
// never resent. It leaves the alert to reportDiscards.
func applyDiscard(t *tx, n wire.ExpiryNotice) error {
	r, found, err := hostdb.FindDiscarded(t, n)
	if err != nil || !found {
		return err
	}
	state, doubt := "undelivered", ""
	if r.Uncertain {
		state, doubt = "unconfirmed", "; an earlier copy may have arrived"
	}
	if err := hostdb.StopRoute(t, n.ItemID, r.HostID, state, hostdb.Discarded, "by the relay's operator"+doubt); err != nil {
		return err
	}
	return hostdb.AddDiscard(t, senderMailbox(r.Sender), n.ItemID, r.HostID, fmt.Sprintf("%s to %s: %s%s", n.ItemID, r.Host, display.Line(r.Subject), doubt))
}

// reportDiscards stores one alert in each mailbox for all its discards since the last call.
func (h *Host) reportDiscards(ctx context.Context) error {
	const maxListed = 20
	return h.db.WriteIf(ctx, hostdb.AnyDiscards, func(t *tx) error {
		byMailbox, err := hostdb.TakeDiscards(t)
		if err != nil {
			return err
		}
		for mailbox, lines := range byMailbox {
			what := "the relay's operator discarded " + display.Plural(len(lines), "message")
			if len(lines) > maxListed {
				lines = append(lines[:maxListed], fmt.Sprintf("and %d more: see agentmbx sent", len(lines)-maxListed))
			}
			body := "This mail was discarded at the relay and will not be sent again:\n\n" + strings.Join(lines, "\n") + "\n\nTo stop other waiting mail, see agentmbx cancel -h.\n"
			if err := h.storeAlert(t, mailbox, "Undelivered: "+what, body); err != nil {
				return err
			}
		}
		return nil
	})
}
