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
)

// newHost shows one host and its sender list. Enter opens its queue.
func newHost(p pane, e admin.Enrolment) screen {
	return newDetailScreen(p, detailSpec[hostNow]{
		id: hostID(e), initial: &hostNow{e: e}, lines: hostDetailLines,
		titleOf: func(m detailScreen[hostNow]) string {
			if m.open != nil {
				return hostName(m.value.e.Host) + " › queue"
			}
			return hostName(m.value.e.Host)
		},
		fetch:   func(ctx context.Context, _ string) (hostNow, error) { return fetchHost(ctx, p.svc, e.Key) },
		actions: []rowAction[hostNow]{copyAction(func(v hostNow) string { return hostID(v.e) })},
		onKey: func(m detailScreen[hostNow], msg tea.KeyMsg) (pane, tea.Cmd) {
			e := m.value.e
			if key.Matches(msg, keys.Open) {
				empty := &admin.Queue{Target: e.Host, Live: e.RevokedAt.IsZero(), Account: e.Account}
				return m.openChild(newItems(m.pane, *cmp.Or(m.value.queue, empty)))
			}
			return m.hostKey(msg, e)
		},
		footer: func(m detailScreen[hostNow]) []key.Binding {
			list := []key.Binding{keys.Open, m.off(keys.Block)}
			if m.value.e.Denial != nil {
				list = append(list, m.off(keys.Unblock))
			}
			if m.value.e.RevokedAt.IsZero() {
				list = append(list, m.off(keys.Revoke))
			}
			return append(list, keys.Copy, keys.Back, keys.Up, keys.Down)
		},
	})
}

func fetchHost(ctx context.Context, svc admin.Service, key wire.PublicKey) (v hostNow, err error) {
	if v.e, err = svc.Enrolment(ctx, key); err != nil {
		return v, err
	}
	switch l, err := svc.SenderList(ctx, key); {
	case err == nil:
		v.list = &l
	case !errors.Is(err, admin.ErrNotFound):
		return v, err
	}
	v.queue, err = fetchQueue(ctx, svc, key)
	return v, err
}

// hostNow is a host as it is now.
type hostNow struct {
	e     admin.Enrolment
	list  *admin.SenderList // nil when it published none
	queue *admin.Queue      // nil when it holds nothing
}

func hostDetailLines(m detailScreen[hostNow], w, _ int) []string {
	e, queue := m.value.e, "empty"
	if q := m.value.queue; q != nil {
		queue = queueSummary(m.now, *q, q.Limit.Items > 0)
	} else if !m.loaded {
		queue = counted(e.Items, "item")
	}
	list := []fact{
		{label: "host", text: hostName(e.Host)},
		{label: "fingerprint", text: e.Fingerprint},
		{label: "key", text: e.Key.String()},
		hostStateFact(m.now, e),
		sessionFact(m.now, e),
		{label: "account", text: orNone(e.Account)},
		{label: "organisation", text: orNone(e.Org)},
		{label: "client ID", text: e.ClientID},
		{label: "authorised by", text: e.AuthorizedBy},
		{label: "claimed owner", text: orNone(e.OwnerFP)},
		{label: "enrolled", text: when(m.now, e.EnrolledAt)},
		{label: "last seen", text: when(m.now, e.LastSeen)},
		{label: "queue", text: queue},
	}
	if e.ClientID == "" { // most relays have none
		list = slices.DeleteFunc(list, func(f fact) bool { return f.label == "client ID" })
	}
	lines := append(facts(m.look, list, w), "")
	switch l := m.value.list; {
	case !m.loaded:
		return append(lines, m.look.faint(cut("loading …", w)))
	case l == nil:
		return append(lines, m.look.heading(cut("Accepts mail from any host (no sender list)", w)))
	default:
		lines = append(lines, m.look.heading(cut(fmt.Sprintf("Accepts mail from %s (list published %s)", counted(l.Count, "host"), ago(m.now, l.IAT)), w)))
		for _, s := range l.Senders {
			lines = append(lines, cut("  "+hostText(s), w))
		}
		return lines
	}
}

func hostStateFact(now time.Time, e admin.Enrolment) fact {
	switch {
	case !e.RevokedAt.IsZero():
		return fact{label: "state", text: "revoked " + when(now, e.RevokedAt), alarm: true}
	case e.Denial != nil:
		as := ""
		if e.Denial.ClientID != "" {
			as = " as client " + e.Denial.ClientID
		}
		return fact{label: "state", text: fmt.Sprintf("blocked%s %s by %s: %s", as, endOf(e.Denial.Until), e.Denial.Source, e.Denial.Reason), alarm: true}
	case e.AccountBlocked:
		return fact{label: "state", text: "blocked because its account is blocked: see :accounts", alarm: true}
	}
	return fact{label: "state", text: "live"}
}

// sessionFact says how long the enrolment lasts. An enrolment with an account token ends
// when the token expires.
func sessionFact(now time.Time, e admin.Enrolment) fact {
	f := fact{label: "session", alarm: e.SessionOver}
	switch {
	case !e.RevokedAt.IsZero():
		f.text = "ended"
	case e.SessionOver && e.SessionEnds.IsZero():
		f.text = "none: the host must enrol with an account token"
	case e.SessionOver:
		f.text = fmt.Sprintf("expired %s: the host must enrol again", when(now, e.SessionEnds))
	case e.SessionEnds.IsZero():
		f.text = "does not expire"
	default:
		f.text = "expires " + when(now, e.SessionEnds)
	}
	return f
}

func orNone(s string) string { return cmp.Or(s, "none") }
