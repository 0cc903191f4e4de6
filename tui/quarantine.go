package tui

import (
	"context"
	"fmt"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

// quarantine is one list of what needs a person: alerts that may not have arrived,
// events of evidence that can't be projected, items that were taken out of their
// queues, and pushes that were refused. One opens to all there is to know of it, e
// opens the list of every alert.
type quarantine struct {
	listPane[waiting]
	words    words
	state    string // the kind that is shown, "" for all
	evidence bool   // the relay has some; nothing is said of events where it has none
}

func newQuarantine(d env) screen {
	return quarantine{listPane: newListPane(pane{env: d}, waiting.id,
		column{title: "KIND", width: 7},
		column{title: "FROM", width: 16, name: true},
		column{title: "TO", width: 16, drop: 2, name: true},
		column{title: "AGE", width: 7, right: true},
		column{title: "EXPIRES", width: 7, right: true, drop: 3},
		column{title: "COUNT", width: 7, right: true, drop: 4},
		column{title: "BY", width: 14, drop: 5},
		column{title: "REASON"},
		column{title: "ID", width: 26, drop: 6},
	)}
}

func (m quarantine) load() tea.Cmd { return m.read(withTerms(m.fetch(), m.words, m.searchable)) }

func (m quarantine) update(msg tea.Msg) (screen, tea.Cmd) {
	switch msg := msg.(type) {
	case evidenceMsg:
		var cmd tea.Cmd
		m.evidence = bool(msg)
		m.list, cmd = m.list.start()
		return m, cmd
	case doneMsg:
		m.list = m.list.markLeft(func(q waiting) bool { return q.Item != nil && slices.Contains(msg.left, q.Item.ItemRef) })
	case tea.KeyMsg:
		if m.open == nil {
			return m.key(msg)
		}
	}
	var cmd tea.Cmd
	m.listPane, cmd = m.told(msg)
	m.words = m.words.follow(m.list.filter, m.now, quarantineWords...)
	return m, cmd
}

func (m quarantine) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg)
	switch m.listPane = p; {
	case handled && !m.list.filter.open && m.list.filter.text != m.words.text:
		return m.filtered(cmd)
	case handled:
		return m, cmd
	}
	q, ok := m.list.current()
	switch {
	case key.Matches(msg, keys.State):
		m.state = m.nextKind()
		m.list, cmd = m.list.start()
	case key.Matches(msg, keys.Alerts):
		m.open, cmd = newAlerts(m.pane), reload
	case !ok:
	case key.Matches(msg, keys.Mark):
		m.list, cmd = m.list.toggleMark()
	case key.Matches(msg, keys.Open) && q.alert != nil:
		m.open, cmd = newAlert(m.pane, *q.alert), reload
	case key.Matches(msg, keys.Open) && q.event != nil:
		m.open = event{textPane: textPane{pane: m.pane}, is: *q.event}
	case key.Matches(msg, keys.Open) && q.Item != nil:
		m.open, cmd = newItem(m.pane, *q.Item), reload
	case key.Matches(msg, keys.Open) && q.Refusal != nil:
		m.open = refusal{textPane: textPane{pane: m.pane}, of: *q.Refusal}
	case key.Matches(msg, keys.Copy):
		cmd = copyText(q.copied())
	case key.Matches(msg, keys.Trace) && q.isMessage():
		cmd = jump("trace", q.copied())
	default:
		return m.confirm(msg)
	}
	return m, cmd
}

// nextKind is the kind that is shown after the one that is, "" for all.
func (m quarantine) nextKind() string {
	if m.state == waitingAlert && m.evidence {
		return waitingEvent
	}
	return map[string]string{"": waitingAlert, waitingAlert: admin.QuarantineHeld, waitingEvent: admin.QuarantineHeld, admin.QuarantineHeld: admin.QuarantineRefused}[m.state]
}

// confirm asks before something is done to what is chosen. Each kind has its own keys.
func (m quarantine) confirm(msg tea.KeyMsg) (screen, tea.Cmd) {
	var alerts []admin.Delivery
	var events []evidence.Row
	var held []admin.Item
	var refused []relay.Refusal
	chosen := m.list.chosen()
	for _, q := range chosen {
		switch {
		case !key.Matches(msg, q.actionKeys()...):
		case q.alert != nil:
			alerts = append(alerts, *q.alert)
		case q.event != nil:
			events = append(events, *q.event)
		case q.Item != nil:
			held = append(held, *q.Item)
		case q.Refusal != nil:
			refused = append(refused, *q.Refusal)
		}
	}
	var d dialog
	left := len(chosen)
	switch {
	case len(alerts) > 0:
		d, left = m.decisionDialog(msg, alerts), left-len(alerts)
	case len(events) > 0:
		d, left = m.eventDialog(msg, events), left-len(events)
	case len(refused) > 0:
		d, left = m.dismissDialog(refused), left-len(refused)
	case len(held) > 0 && key.Matches(msg, keys.Release):
		d, left = m.releaseDialog(held), left-len(held)
	case len(held) > 0:
		d, left = m.discardDialog(held), left-len(held)
	case key.Matches(msg, keys.Delivered, keys.Resend, keys.Release, keys.Discard, keys.Dismiss):
		return m, tell(chosen[0].hint(), nil)
	default:
		return m, nil
	}
	if left > 0 {
		d.lines = append(d.lines, "Skipped: "+counted(int64(left), "marked row")+" of another kind.")
	}
	var cmd tea.Cmd
	m.pane, cmd = m.ask(d)
	return m, cmd
}

func (d env) dismissDialog(list []relay.Refusal) dialog {
	a := admin.DismissAction{}
	g := dialog{title: "Dismiss " + counted(int64(len(list)), "refused push") + "?"}
	if len(list) > 1 {
		g.title = fmt.Sprintf("Dismiss %d refused pushes?", len(list))
	}
	for _, r := range list {
		a.IDs = append(a.IDs, r.ID)
	}
	g.lines = firstOf(list, func(r relay.Refusal) string { return fmt.Sprintf("%s from %s: %s", r.ItemID, orNone(r.Name), r.Reason) })
	g.lines = append(g.lines, "", "This deletes only the record of the refusal. No mail is affected, and new refusals still appear.")
	g.do = func(dialog) tea.Cmd {
		a := a
		a.Action = d.action("")
		return act(func(ctx context.Context) (string, error) {
			r, err := d.svc.Dismiss(ctx, a)
			text := fmt.Sprintf("dismissed %d of %d", r.Dismissed, len(a.IDs))
			if r.Dismissed < len(a.IDs) {
				text += ": the others no longer exist"
			}
			return text, err
		})
	}
	return g
}

// quarantineWords are the words of the filter.
var quarantineWords = []string{"state", "from", "to", "id"}

func (m quarantine) filtered(cmd tea.Cmd) (screen, tea.Cmd) {
	w, err := readWords(m.list.filter.text, m.now, quarantineWords...)
	if err != nil {
		m.list.filter = m.list.filter.undone()
		return m, tea.Batch(cmd, tell("", err))
	}
	m.words = w
	return m, cmd
}

func (m quarantine) back() (screen, bool) {
	var was bool
	m.listPane, was = m.leave()
	m.words = m.words.follow(m.list.filter, m.now, quarantineWords...)
	return m, was
}

func (m quarantine) title() string { return m.titled("Quarantine") }

// bindings begin with the keys for what is selected; those for other kinds come last.
func (m quarantine) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	q, _ := m.list.current()
	b := append([]key.Binding{keys.Open}, m.offAll(q.actionKeys()...)...)
	b = append(b, m.off(keys.Mark), keys.Alerts, keys.Filter, keys.State, keys.Copy)
	if q.isMessage() {
		b = append(b, keys.Trace)
	}
	for _, other := range m.offAll(keys.Delivered, keys.Resend, keys.Release, keys.Discard, keys.Dismiss) {
		if !slices.ContainsFunc(q.actionKeys(), func(k key.Binding) bool { return k.Help() == other.Help() }) {
			b = append(b, other)
		}
	}
	return append(b, moving()...)
}

func (m quarantine) view(w, h int) string {
	if m.open != nil {
		return m.open.view(w, h)
	}
	says := map[string]string{"": "undelivered alerts, held items, refused pushes", waitingEvent: "evidence events that cannot be projected, newest first", waitingAlert: "unconfirmed alerts, then failed alerts",
		admin.QuarantineHeld: "held items, newest first", admin.QuarantineRefused: "refused pushes, newest first"}[m.state]
	none := map[string]string{"": "nothing needs attention", waitingAlert: "no alerts need attention", waitingEvent: "no events need attention", admin.QuarantineHeld: "no held items", admin.QuarantineRefused: "no refused pushes"}[m.state]
	if m.evidence && m.state == "" {
		says = "undelivered alerts, events, held items, refused pushes"
	}
	if m.list.filter.open {
		says = "any text, alert, held, refused, from:HOST, to:HOST"
		if m.evidence {
			says = "any text, alert, event, held, refused, from:HOST, to:HOST"
		}
	}
	return m.draw(m.list.view(w, h, says, none, m.row), w, h)
}
