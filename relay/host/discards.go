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
	var hostID, name, sender, subject string
	var uncertain bool // an earlier copy left the relay, or was handed over
	// The route may lack an accept, if the response was lost, or be cancelled already. A blocked
	// host misses its peers' rotations, so any key selects a message's only route.
	found, err := t.Get(`SELECT fold, p.name, m.sender, m.subject, coalesce(s.uncertain, 0) OR r.resend_at IS NOT NULL
		FROM routes r JOIN peers p USING (fold) LEFT JOIN relay_sent s USING (msg, fold) LEFT JOIN wires w USING (msg, fold) JOIN messages m ON m.id = r.msg
		WHERE r.msg = ?1 AND (w.msg IS NOT NULL OR r.state = 'unconfirmed') AND `+hostdb.Stopped+` <> 'discarded'
		AND (?2 IN (p.key, s.target) OR fold IN (SELECT fold FROM retired_keys WHERE key = ?2) OR (SELECT count(*) FROM routes WHERE msg = ?1) = 1)`,
		[]any{n.ItemID, n.Target[:]}, &hostID, &name, &sender, &subject, &uncertain)
	if err != nil || !found {
		return err
	}
	state, doubt := "undelivered", ""
	if uncertain {
		state, doubt = "unconfirmed", "; an earlier copy may have arrived"
	}
	if err := hostdb.StopRoute(t, n.ItemID, hostID, state, hostdb.Discarded, "by the relay's operator"+doubt); err != nil {
		return err
	}
	return hostdb.SetFact(t, "discarded "+senderMailbox(sender)+" "+n.ItemID+" "+hostID, fmt.Sprintf("%s to %s: %s%s", n.ItemID, name, display.Line(subject), doubt))
}

// reportDiscards stores one alert in each mailbox for all its discards since the last call.
func (h *Host) reportDiscards(ctx context.Context) error {
	const pending, maxListed = " FROM facts WHERE name GLOB 'discarded *'", 20
	return h.db.WriteIf(ctx, func(t *tx) (bool, error) { return t.Exists("SELECT 1" + pending) }, func(t *tx) error {
		facts, err := hostdb.Collect(t, func(f *[2]string) []any { return []any{&f[0], &f[1]} }, "SELECT name, value"+pending+" ORDER BY name")
		if err != nil {
			return err
		}
		byMailbox := map[string][]string{}
		for _, f := range facts {
			mailbox := strings.Fields(f[0])[1]
			byMailbox[mailbox] = append(byMailbox[mailbox], f[1])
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
		return t.Exec("DELETE" + pending)
	})
}
