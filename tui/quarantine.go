package tui

import (
	"cmp"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newQuarantine lists everything that needs the operator: alerts that may not have
// arrived, evidence events that cannot be projected, held items and refused pushes.
func newQuarantine(p pane) screen { return newListScreen(p, quarantineSpec(p, "")) }

// quarantineTexts holds the caption and the text for an empty list, by kind.
var quarantineTexts = map[string]struct{ caption, empty string }{
	"":                      {"undelivered alerts, held items, refused pushes", "nothing needs attention"},
	kindAlert:               {"unconfirmed alerts, then failed alerts", "no alerts need attention"},
	kindEvent:               {"evidence events that cannot be projected, newest first", "no events need attention"},
	admin.QuarantineHeld:    {"held items, newest first", "no held items"},
	admin.QuarantineRefused: {"refused pushes, newest first", "no refused pushes"},
}

// quarantineSpec lists one kind of entry, or all kinds if kind is empty. It mentions
// events only if the relay records evidence.
func quarantineSpec(p pane, kind string) listSpec[quarantineEntry] {
	texts, hint := quarantineTexts[kind], "any text, alert, held, refused, from:HOST, to:HOST"
	if p.hasEvidence {
		hint = "any text, alert, event, held, refused, from:HOST, to:HOST"
		if kind == "" {
			texts.caption = "undelivered alerts, events, held items, refused pushes"
		}
	}
	nextKind := nextAfter(kind, "", kindAlert, kindEvent, admin.QuarantineHeld, admin.QuarantineRefused)
	if nextKind == kindEvent && !p.hasEvidence {
		nextKind = admin.QuarantineHeld
	}
	trace := traceAction(quarantineEntry.displayID)
	trace.applies = quarantineEntry.isMessage
	return listSpec[quarantineEntry]{
		title: "Quarantine", caption: texts.caption, empty: texts.empty, filterHint: hint, filterNames: []string{"state", "from", "to", "id"},
		columns: []widget.Column{
			{Title: "KIND", Width: 7},
			{Title: "FROM", Width: 16, IsName: true},
			{Title: "TO", Width: 16, Drop: 2, IsName: true},
			{Title: "AGE", Width: 7, AlignRight: true},
			{Title: "EXPIRES", Width: 7, AlignRight: true, Drop: 3},
			{Title: "COUNT", Width: 7, AlignRight: true, Drop: 4},
			{Title: "BY", Width: 14, Drop: 5, IsActor: true},
			{Title: "REASON"},
			{Title: "ID", Width: 26, Drop: 6},
		},
		id: quarantineEntry.rowID, row: quarantineRow, open: openQuarantined, onKey: handleQuarantineKey, footer: quarantineFooter, alwaysMark: true,
		search: func(m listScreen[quarantineEntry]) fetchFunc[quarantineEntry] {
			return filterByTerms(fetchQuarantine(m, cmp.Or(m.query.kind, kind)), m.query, func(q quarantineEntry) []string { return q.searchTexts(m.now) })
		},
		actions:    []rowAction[quarantineEntry]{copyAction(quarantineEntry.displayID), trace},
		views:      []listView[quarantineEntry]{{key: keys.State, spec: func(p pane) listSpec[quarantineEntry] { return quarantineSpec(p, nextKind) }}},
		onEvidence: func(p pane) listSpec[quarantineEntry] { return quarantineSpec(p, kind) },
	}
}

func openQuarantined(p pane, q quarantineEntry) screen {
	switch {
	case q.alert != nil:
		return newAlert(p, *q.alert)
	case q.event != nil:
		return newEvent(p, *q.event)
	case q.Item != nil:
		return newItem(p, *q.Item)
	case q.Refusal != nil:
		return newRefusal(p, *q.Refusal)
	}
	return nil
}

func handleQuarantineKey(m listScreen[quarantineEntry], msg tea.KeyMsg) (pane, tea.Cmd) {
	if key.Matches(msg, keys.Alerts) {
		return m.openChild(newAlerts(m.pane, ""))
	}
	if _, ok := m.list.selectedRow(); !ok || !key.Matches(msg, keys.Delivered, keys.Resend, keys.Release, keys.Discard, keys.Dismiss) {
		return m.pane, nil
	}
	chosen := m.list.chosenRows()
	d, n := quarantineDialog(m.pane, msg, chosen)
	if n == 0 {
		return m.pane, statusCmd(chosen[0].keysHint(), nil)
	}
	if n < len(chosen) {
		d.lines = append(d.lines, "Skipped: "+countOf(len(chosen)-n, "marked row")+" of another kind.")
	}
	return m.openDialog(d)
}

// quarantineDialog returns the dialog that the pressed key opens, and how many rows it acts
// on. If the key applies to several kinds of row, the dialog acts on only one kind.
func quarantineDialog(p pane, msg tea.KeyMsg, rows []quarantineEntry) (dialog, int) {
	var alerts []admin.Delivery
	var events []evidence.Row
	var held []admin.Item
	var refused []relay.Refusal
	for _, q := range rows {
		if !key.Matches(msg, q.actionKeys()...) {
			continue
		}
		switch {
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
	switch discard := key.Matches(msg, keys.Discard); {
	case len(alerts) > 0:
		return resolveAlertsDialog(p, msg, alerts), len(alerts)
	case len(events) > 0 && discard:
		return discardEventsDialog(p, events), len(events)
	case len(events) > 0:
		return resendEventsDialog(p, events), len(events)
	case len(refused) > 0:
		return dismissDialog(p, refused), len(refused)
	case discard:
		return discardDialog(p, held), len(held)
	}
	return releaseDialog(p, held), len(held)
}

// quarantineFooter lists the keys for the selected row first, and those for other kinds last.
func quarantineFooter(m listScreen[quarantineEntry]) []key.Binding {
	q, _ := m.list.selectedRow()
	list := append([]key.Binding{keys.Open}, m.disableAllIfReadOnly(q.actionKeys()...)...)
	list = append(list, m.disableIfReadOnly(keys.Mark), keys.Alerts, keys.Filter, keys.State, keys.Copy)
	if q.isMessage() {
		list = append(list, keys.Trace)
	}
	for _, other := range m.disableAllIfReadOnly(keys.Delivered, keys.Resend, keys.Release, keys.Discard, keys.Dismiss) {
		if !slices.ContainsFunc(q.actionKeys(), func(k key.Binding) bool { return k.Help() == other.Help() }) {
			list = append(list, other)
		}
	}
	return list
}
