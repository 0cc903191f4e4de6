package host

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

const (
	// linkAlertInterval is the least time between two alerts while a link is open.
	linkAlertInterval = time.Minute

	// maxRepeatedEvents is the most lines that an alert takes over from the one that it replaces.
	maxRepeatedEvents = 100
)

// reportLinkEvents stores one alert for all uses and refusals of links since the last one.
func (h *Host) reportLinkEvents(ctx context.Context) error {
	return h.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		pending, err := hostdb.LoadLinkEvents(t)
		if err != nil || len(pending.Events) == 0 {
			return false, err
		}
		p, err := hostdb.LoadPairings(t)
		if err != nil {
			return false, err
		}
		return p.OpenOffers(t.Now) == 0 || h.now().Sub(time.UnixMilli(pending.AlertedAt)).Abs() >= linkAlertInterval, nil
	}, func(t *hostdb.Tx) error {
		pending, err := hostdb.LoadLinkEvents(t)
		if err != nil || len(pending.Events) == 0 {
			return err
		}
		alert, err := takeOverLinkAlert(t, pending.Last)
		if err != nil {
			return err
		}
		alert.Events = append(alert.Events, pending.Events...)
		subject, body := describeLinkAlert(alert)
		if alert.ID, err = h.storeAlertWithID(t, "owner", "", subject, body); err != nil {
			return err
		}
		return hostdb.RecordLinkAlert(t, alert)
	})
}

// takeOverLinkAlert acks the last alert if it is unread and unclaimed, so that alerts do not pile up,
// and returns what the next one must repeat. Only hosts that are no longer members lose their lines.
func takeOverLinkAlert(t *hostdb.Tx, last hostdb.LinkAlert) (next hostdb.LinkAlert, err error) {
	d, found, err := hostdb.FindDelivery(t, last.ID, "owner")
	if err != nil || !found {
		return next, err
	}
	m, err := messageIn(t, d)
	if err != nil || stateRank[m.State] >= stateRank[StateRead] || m.Claims > 0 {
		return next, err
	}
	g, err := hostdb.LoadGroups(t)
	if err != nil {
		return next, err
	}
	next.Gone = last.Gone
	for _, e := range last.Events {
		if e.Serial != 0 && g.Own.HasRemoved(e.Serial) {
			next.Gone++
		} else {
			next.Events = append(next.Events, e)
		}
	}
	if len(next.Events) > maxRepeatedEvents {
		return hostdb.LinkAlert{}, nil
	}
	return next, hostdb.SetDeliveryState(t, last.ID, "owner", StateAcked, "replaced by a later alert", "")
}

func describeLinkAlert(alert hostdb.LinkAlert) (subject, body string) {
	var text strings.Builder
	refused := 0
	for _, e := range alert.Events {
		text.WriteString(e.Text + "\n")
		if e.Refused {
			refused++
		}
	}
	if alert.Gone > 0 {
		fmt.Fprintf(&text, "The count includes %s that joined earlier and left the group again: see agentmbx inbox owner --all.\n", display.Plural(alert.Gone, "more host"))
	}
	text.WriteString("\nIf you do not know a host, find its link in agentmbx pair --list and run agentmbx pair --cancel ID.\nIf it joined, also run agentmbx peers remove NAME.\n")
	return fmt.Sprintf("Pairing link: %d joined, %d refused", alert.Gone+len(alert.Events)-refused, refused), text.String()
}
