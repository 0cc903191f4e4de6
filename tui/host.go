package tui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newHost shows one host and its sender list. Enter opens its queue.
func newHost(p pane, e admin.Enrolment) screen {
	return newDetailScreen(p, detailSpec[hostDetails]{
		id: hostID(e), initial: &hostDetails{enrolment: e}, lines: hostDetailLines,
		titleOf: func(m detailScreen[hostDetails]) string {
			if m.child != nil {
				return hostName(m.value.enrolment.Host) + " › queue"
			}
			return hostName(m.value.enrolment.Host)
		},
		fetch:   func(ctx context.Context, _ string) (hostDetails, error) { return fetchHost(ctx, p.svc, e.Key) },
		actions: []rowAction[hostDetails]{copyAction(func(v hostDetails) string { return hostID(v.enrolment) })},
		onKey: func(m detailScreen[hostDetails], msg tea.KeyMsg) (pane, tea.Cmd) {
			e := m.value.enrolment
			if key.Matches(msg, keys.Open) {
				empty := &admin.Queue{Target: e.Host, Live: e.RevokedAt.IsZero(), Account: e.Account}
				return m.openChild(newItems(m.pane, *cmp.Or(m.value.queue, empty)))
			}
			return m.handleHostKey(msg, e)
		},
		footer: func(m detailScreen[hostDetails]) []key.Binding {
			list := []key.Binding{keys.Open, m.disableIfReadOnly(keys.Block)}
			if m.value.enrolment.Denial != nil {
				list = append(list, m.disableIfReadOnly(keys.Unblock))
			}
			if !m.value.enrolment.IsRevoked() {
				list = append(list, m.disableIfReadOnly(keys.Revoke))
			}
			return append(list, keys.Copy, keys.Back, widget.KeyUp, widget.KeyDown, m.disableIfReadOnly(keys.RevokeStolen))
		},
	})
}

func fetchHost(ctx context.Context, svc admin.API, key wire.PublicKey) (v hostDetails, err error) {
	if v.enrolment, err = svc.Enrolment(ctx, key); err != nil {
		return v, err
	}
	switch l, err := svc.SenderList(ctx, key); {
	case err == nil:
		v.senders = &l
	case !errors.Is(err, admin.ErrNotFound):
		return v, err
	}
	v.queue, err = fetchQueue(ctx, svc, key)
	return v, err
}

// hostDetails holds the data for a host's detail screen.
type hostDetails struct {
	enrolment admin.Enrolment
	senders   *admin.SenderList // nil if the host has published no sender list
	queue     *admin.Queue      // nil if nothing is queued for the host
}

func hostDetailLines(m detailScreen[hostDetails], w, _ int) []string {
	e, queue := m.value.enrolment, "empty"
	if q := m.value.queue; q != nil {
		queue = queueSummary(m.now, *q, q.Limit.Items > 0)
	} else if !m.loaded {
		queue = countOf(e.Items, "item")
	}
	list := []detailRow{
		{label: "host", text: hostName(e.Host)},
		{label: "fingerprint", text: e.Fingerprint},
		{label: "key", text: e.Key.String()},
		hostStateRow(m.now, e),
		sessionRow(m.now, e),
		{label: "account", text: orNone(e.Account)},
		{label: "organisation", text: orNone(e.Org)},
		{label: "client ID", text: e.ClientID},
		{label: "authorised by", text: e.AuthorizedBy},
		{label: "claimed owner", text: orNone(e.OwnerFP)},
		{label: "enrolled", text: formatTimeAndAge(m.now, e.EnrolledAt)},
		{label: "last seen", text: formatTimeAndAge(m.now, e.LastSeen)},
		{label: "queue", text: queue},
	}
	for _, f := range e.HistoryFields(formatTime) {
		list = append(list, detailRow{label: f[0], text: f[1]})
	}
	if e.ClientID == "" { // most relays do not use client IDs
		list = slices.DeleteFunc(list, func(f detailRow) bool { return f.label == "client ID" })
	}
	lines := append(drawDetailRows(m.theme, list, w), "")
	switch l := m.value.senders; {
	case !m.loaded:
		return append(lines, m.theme.Faint(widget.Truncate("loading …", w)))
	case l == nil:
		return append(lines, m.theme.Heading(widget.Truncate("Accepts mail from any host (no sender list)", w)))
	default:
		lines = append(lines, m.theme.Heading(widget.Truncate(fmt.Sprintf("Accepts mail from %s (list published %s)", countOf(l.Count, "host"), formatAgo(m.now, l.IAT)), w)))
		for _, s := range l.Senders {
			lines = append(lines, widget.Truncate("  "+hostText(s), w))
		}
		return lines
	}
}

func hostStateRow(now time.Time, e admin.Enrolment) detailRow {
	switch {
	case !e.RevokedAt.IsZero():
		return detailRow{label: "state", text: "revoked " + formatTimeAndAge(now, e.RevokedAt), alarm: true}
	case e.Denial != nil:
		as := ""
		if e.Denial.ClientID != "" {
			as = " as client " + e.Denial.ClientID
		}
		return detailRow{label: "state", text: fmt.Sprintf("blocked%s %s by %s: %s", as, denialEndText(e.Denial.Until), e.Denial.Source, e.Denial.Reason), alarm: true}
	case e.AccountBlocked:
		return detailRow{label: "state", text: "blocked because its account is blocked: see :accounts", alarm: true}
	}
	return detailRow{label: "state", text: "live"}
}

// sessionRow says how long the enrolment lasts. An enrolment with an account token ends
// when the token expires.
func sessionRow(now time.Time, e admin.Enrolment) detailRow {
	f := detailRow{label: "session", alarm: e.SessionOver}
	switch {
	case !e.RevokedAt.IsZero():
		f.text = "ended"
	case e.SessionOver && e.SessionEnds.IsZero():
		f.text = "none: the host must enrol with an account token"
	case e.SessionOver:
		f.text = fmt.Sprintf("expired %s: the host must enrol again", formatTimeAndAge(now, e.SessionEnds))
	case e.SessionEnds.IsZero():
		f.text = "does not expire"
	default:
		f.text = "expires " + formatTimeAndAge(now, e.SessionEnds)
	}
	return f
}

func orNone(s string) string { return cmp.Or(s, "none") }
