package host

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// receiptsThrough returns the time up to which all receipts are known to have been fetched
// from the relay. A receipt that was due earlier is really missing. After an hour of
// failing to read the relay's queue to its end, the host stops waiting and uses the current
// time.
func (rt *relayTransport) receiptsThrough(t *hostdb.Tx) (int64, error) {
	url := rt.relayURL()
	l, err := hostdb.LoadLink(t, url)
	if url == "" || l.BehindSteps == maxBehindSteps {
		return t.Now, err
	}
	return min(rt.drained.Load().UnixMilli(), t.Now), err
}

// enforceDeadlines resends or gives up on the mail and receipts whose time has come. In
// most ticks it writes nothing.
func (h *Host) enforceDeadlines(ctx context.Context, started int64, report *Report) error {
	var fetchedUntil int64
	return h.db.WriteIf(ctx, func(t *hostdb.Tx) (_ bool, err error) {
		if fetchedUntil, err = h.relay.receiptsThrough(t); err != nil {
			return false, err
		}
		return hostdb.AnyDeadlinePassed(t, fetchedUntil)
	}, func(t *hostdb.Tx) (err error) {
		if err := hostdb.ResetFutureTimes(t); err != nil {
			return err
		}
		if report.More, err = hostdb.ResendDue(t, fetchedUntil); err != nil {
			return err
		}
		if err := hostdb.ResendHandedOver(t, fetchedUntil); err != nil {
			return err
		}
		if report.Unconfirmed, err = h.expireUnconfirmed(t, fetchedUntil); err != nil {
			return err
		}
		if report.GivenUp, err = h.expireOutbox(t, started); err != nil {
			return err
		}
		return errors.Join(h.checkNamesDue(t, fetchedUntil), hostdb.ExpireReceipts(t, started), hostdb.DeleteExpiredTokens(t))
	})
}

// expireUnconfirmed gives up on mail that a relay accepted but the recipient did not
// confirm by the deadline. It does not rely on the relay, which cannot report mail that it
// has lost. Mail that was just requeued gets that attempt first.
func (h *Host) expireUnconfirmed(t *hostdb.Tx, fetchedUntil int64) (n int, err error) {
	rows, err := hostdb.PastDeadline(t, fetchedUntil, maxWireLife)
	if err != nil {
		return 0, err
	}
	for _, l := range rows {
		if err := h.markUnconfirmed(t, l.Msg, l.HostID, l.Recipients); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (h *Host) markUnconfirmed(t *hostdb.Tx, msg, hostID string, recipients []byte) error {
	if kept, err := hostdb.KeepHandedOver(t, msg, hostID); err != nil || kept {
		return err
	}
	if err := hostdb.EndRoute(t, msg, hostID, "unconfirmed", "unconfirmed"); err != nil {
		return err
	}
	if !anyHasHost(recipients) {
		// The recipients are bare names or roles. If another host confirmed the message, no
		// receipt is expected from this one.
		if confirmed, err := hostdb.AnyConfirmation(t, msg); err != nil || confirmed {
			return err
		}
	}
	p, err := hostdb.PeerOrGone(t, hostID)
	if err != nil {
		return err
	}
	if p.Confirms {
		return h.reportRouteFailure(t, msg, p.Name, "Undelivered/unconfirmed",
			"the relay accepted it, but the host never confirmed it; it may be lost")
	}
	return h.reportRouteFailure(t, msg, p.Name, "Undelivered/unconfirmed",
		"there is no delivery confirmation, but this peer has never sent a receipt: it may be older than 0.5.3, and the message may have arrived")
}

// applyExpiryNotice handles a relay's notice that a message expired or was discarded.
// The notice must be signed by the pinned relay key, and applies only to mail that the
// relay accepted for that target.
func (h *Host) applyExpiryNotice(t *hostdb.Tx, relay wire.PublicKey, itemID string, raw []byte) (result string, err error) {
	n, err := wire.ParseExpiryNotice(raw, relay)
	if err != nil || n.ID() != itemID {
		return "rejected:bad expiry notice", nil
	}
	if n.Discarded {
		return resultAccepted, applyDiscard(t, n)
	}
	hostIDs, err := hostdb.NoticeTargets(t, n)
	if err != nil {
		return "", err
	}
	for _, hostID := range hostIDs {
		if err := h.markExpired(t, n.ItemID, hostID); err != nil {
			return "", err
		}
	}
	return resultAccepted, nil
}

func (h *Host) markExpired(t *hostdb.Tx, msg, hostID string) error {
	if p, err := hostdb.PeerOrGone(t, hostID); err != nil {
		return err
	} else if p.IsJob() { // the relay has ended it
		return cancelMailForJob(t, p)
	}
	uncertain, err := hostdb.MayHaveArrived(t, msg, hostID)
	if err != nil || uncertain { // an earlier copy may have arrived, so the deadline decides
		return err
	}
	if err := hostdb.DoubtEarlierEpoch(t, msg, hostID); err != nil {
		return err
	}
	return h.markUndelivered(t, msg, hostID, "expired", "it expired at the relay before the host fetched it")
}

// applyDiscard ends the route of a message that the relay's operator discarded, so that it is
// never resent. It leaves the alert to reportDiscards.
func applyDiscard(t *hostdb.Tx, n wire.ExpiryNotice) error {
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
	return h.db.WriteIf(ctx, hostdb.AnyDiscards, func(t *hostdb.Tx) error {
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
