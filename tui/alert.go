package tui

import (
	"fmt"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// alert is all there is to know of an alert on its way to a channel, with the
// whole text below.
type alert struct {
	textPane
	is    admin.Delivery
	whole bool // the text is: a list has its beginning alone
	gone  bool
}

func newAlert(p pane, d admin.Delivery) screen { return alert{textPane: textPane{pane: p}, is: d} }

func (m alert) load() tea.Cmd { return find(m.is.ID, m.svc.Delivery) }

func (m alert) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	switch msg := msg.(type) {
	case foundMsg[string, admin.Delivery]:
		switch {
		case msg.id != m.is.ID: // about one that was open before
		case msg.gone():
			m.gone = true
		case msg.err == nil:
			m.is, m.whole, m.gone = msg.is, true, false
		}
	case tea.KeyMsg:
		return m.key(msg)
	}
	return m, nil
}

func (m alert) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg, len(m.lines(m.w)))
	if m.textPane = p; handled {
		return m, cmd
	}
	switch {
	case key.Matches(msg, keys.Copy):
		cmd = copyText(m.is.ID)
	case !m.gone:
		m.pane, cmd = m.decide(msg, []admin.Delivery{m.is})
	}
	return m, cmd
}

func (m alert) back() (screen, bool) {
	p, was := m.leave()
	m.pane = p
	return m, was
}

func (m alert) title() string { return "alert " + clean(m.is.ID) }

func (m alert) bindings() (list []key.Binding) {
	if now := m.keysNow(); now != nil {
		return now
	}
	if !m.gone {
		list = m.offAll(decisions(m.is)...)
	}
	return append(append(list, keys.Copy, keys.Back), moving()...)
}

func (m alert) view(w, h int) string { return m.show(m.lines(w), w, h) }

// errorRows is as much as the longest error takes in the narrowest window.
const errorRows = 9

func (m alert) lines(w int) []string {
	d := m.is
	raised := when(m.now, d.CreatedAt)
	if d.Alerts > 1 {
		raised += ", the first of " + count(d.Alerts) + " grouped alerts"
	}
	list := []fact{m.state()}
	if !d.EndedAt.IsZero() {
		list = append(list, fact{label: "since", text: when(m.now, d.EndedAt)})
	}
	list = append(list,
		fact{label: "error", text: orNone(d.Error), rows: errorRows},
		fact{label: "channel", text: d.Channel},
		fact{label: "to", text: orNone(d.To)},
		fact{label: "send started", text: when(m.now, d.StartedAt)},
		fact{label: "attempts", text: count(int64(d.Attempts))},
		fact{label: "parts", text: partsText(d)},
		fact{label: "kind", text: strings.Join(nonEmpty(d.Kind, d.Subject), ", ")},
		fact{label: "raised", text: raised},
		fact{label: "id", text: d.ID},
	)
	lines := append(facts(m.look, list, w), "", m.look.heading(cut("Text", w)))
	lines = append(lines, wrapLines(strings.Split(d.Text, "\n"), w)...)
	if !m.whole && !m.gone {
		lines = append(lines, m.look.faint(cut("loading the rest …", w)))
	}
	return lines
}

// state says where the alert stands, and what a person can do about it.
func (m alert) state() fact {
	if m.gone {
		return fact{label: "state", text: "REMOVED: it was delivered or discarded, and its record has expired", alarm: true}
	}
	switch d := m.is; d.State {
	case store.DeliveryReview:
		return fact{label: "state", text: d.State + ": it may have arrived. Check the channel around the time the send started, then mark it delivered (a) or resend it (s).", alarm: true}
	case store.DeliveryFailed:
		return fact{label: "state", text: d.State + ": retries have stopped. Fix the cause and resend it (s), or discard it (x).", alarm: true}
	case store.DeliveryPending:
		if d.NextAt.After(m.now) {
			return fact{label: "state", text: d.State + ": next attempt " + ago(m.now, d.NextAt)}
		}
		return fact{label: "state", text: d.State + ": it will be sent as soon as the channel is free"}
	}
	return fact{label: "state", text: m.is.State}
}

// partsText is how many parts of an alert arrived, and which.
func partsText(d admin.Delivery) string {
	if d.Parts == 0 {
		return "nothing was sent yet"
	}
	s := fmt.Sprintf("%d of %d confirmed", len(d.Confirmed), d.Parts)
	if n := len(d.Confirmed); n > 0 && n < d.Parts {
		s += ": " + strings.Trim(fmt.Sprint(d.Confirmed), "[]")
	}
	return s
}
