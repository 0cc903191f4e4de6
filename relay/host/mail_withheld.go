package host

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// maxNamedMailboxes limits an alert about withheld mail, because a sender can create mailboxes.
const maxNamedMailboxes = 20

// withholdMail keeps a removed host's open mail from workers, alerts the owner, and returns the
// number of messages. The alert quotes none of them, because an agent may be reading it.
func (h *Host) withholdMail(t *hostdb.Tx, from hostdb.RemovedHost) (int64, error) {
	n, mailboxes, err := hostdb.Withhold(t, from)
	if err != nil || n == 0 {
		return 0, err
	}
	count := display.Plural(n, "open message")
	body := fmt.Sprintf("%s was removed, and this host has %s from it. %s", from.HostID, count, describeWithheld(mailboxes))
	return n, h.storeAlert(t, "owner", "Withheld: "+count+" from the removed host "+from.HostID, body)
}

// describeWithheld returns the part of an alert that says how to review withheld mail.
func describeWithheld(mailboxes []string) string {
	var body strings.Builder
	body.WriteString("Workers are no longer offered that mail,\nbut may have begun work on it. To list it, run:\n\n")
	for _, box := range mailboxes[:min(len(mailboxes), maxNamedMailboxes)] {
		fmt.Fprintf(&body, "  agentmbx inbox %s --withheld\n", box)
	}
	if len(mailboxes) > maxNamedMailboxes {
		body.WriteString("\nFor the other mailboxes, see agentmbx status.\n")
	}
	body.WriteString("\nRead a message with agentmbx read ID, and close it with agentmbx ack ID.\n")
	return body.String()
}

// catchUpOnRemovals withholds the mail of hosts that an older version has removed. Call it before
// offering or counting open mail.
func (h *Host) catchUpOnRemovals(ctx context.Context) error {
	return h.db.WriteIf(ctx, hostdb.AnyUnappliedRemovals, h.applyOlderRemovals)
}

func (h *Host) applyOlderRemovals(t *hostdb.Tx) error {
	removed, err := hostdb.UnappliedRemovals(t)
	if err != nil {
		return err
	}
	for _, r := range removed {
		if _, err := h.withholdMail(t, r); err != nil {
			return err
		}
	}
	return hostdb.MarkRemovalsApplied(t)
}
