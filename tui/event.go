package tui

import (
	"context"
	"fmt"
	"strconv"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newEvent shows an evidence event that cannot be projected. It needs no refresh,
// because the event changes only when the operator resolves it.
func newEvent(p pane, e evidence.Row) screen {
	return newDetailScreen(p, detailSpec[evidence.Row]{
		title: "event " + eventID(e), initial: &e, removable: true, lines: eventLines,
		actions: []rowAction[evidence.Row]{{key: keys.Resend, dialog: resendEventsDialog}, {key: keys.Discard, dialog: discardEventsDialog}, copyAction(eventID)},
		footer: func(m detailScreen[evidence.Row]) []key.Binding {
			return append(m.actionKeys(keys.Back), widget.MovementKeys()...)
		},
	})
}

// eventID formats an event's ID as commands accept it.
func eventID(e evidence.Row) string { return strconv.FormatInt(e.ID, 10) }

// maxReasonLines fits the longest reason in the narrowest window.
const maxReasonLines = 20

func eventLines(m detailScreen[evidence.Row], w, _ int) []string {
	e := m.value.Event
	state := detailRow{label: "state", text: "poison: it cannot be projected (copied to the sink). Fix the cause and resend it (s), or discard it (x).", alarm: true}
	if m.removed {
		state = detailRow{label: "state", text: "resolved and removed from the list"}
	}
	lines := drawDetailRows(m.theme, []detailRow{
		state,
		{label: "reason", text: orNone(m.value.Reason), maxLines: maxReasonLines},
		{label: "attempts", text: display.Count(m.value.Attempts)},
		{label: "last attempt", text: formatTimeAndAge(m.now, m.value.ClaimedAt)},
		{label: "occurred", text: formatTimeAndAge(m.now, e.At)},
		{label: "type", text: e.Type},
		{label: "about", text: fmt.Sprintf("%s, sequence %d", e.Aggregate, e.AggregateSeq)},
		{label: "deleted with", text: fenceText(e.Fence)},
		{label: "class", text: string(e.Class)},
		{label: "organisation", text: e.OrgID.String()},
		{label: "event ID", text: e.ID.String()},
		{label: "outbox ID", text: eventID(m.value)},
	}, w)
	if len(e.Payload) == 0 || string(e.Payload) == "null" { // the admin API omitted the payload
		return lines
	}
	lines = append(lines, "", m.theme.Heading(widget.Truncate("Payload", w)))
	return append(lines, widget.WrapLines(prettyJSON(e.Payload), w)...)
}

// fenceText describes an event's fence: the resource whose deletion stops the event's export.
func fenceText(f evidence.Fence) string {
	s := joinNonEmpty(" ", string(f.Resource), f.ID)
	if f.Version != 0 {
		s += fmt.Sprintf(", version %d", f.Version)
	}
	return orNone(s)
}

func resendEventsDialog(p pane, list []evidence.Row) dialog {
	return dialog{
		title:     "Send " + countOf(len(list), "event") + " again?",
		lines:     dialogText(list, eventLine, oneOrMany(list, "It is retried now, with its attempt count reset.", "They are retried now, with their attempt counts reset.")),
		onConfirm: resolveEvents(p, list, admin.EvidenceRequeue, "queued again"),
	}
}

func discardEventsDialog(p pane, list []evidence.Row) dialog {
	return dialog{
		title: "Discard " + countOf(len(list), "event") + "?", confirmWord: "discard", needsReason: true,
		lines:     dialogText(list, eventLine, oneOrMany(list, "The event is deleted and never reaches the evidence sink.", "The events are deleted and never reach the evidence sink.")),
		onConfirm: resolveEvents(p, list, admin.EvidenceDiscard, "discarded"),
	}
}

func eventLine(e evidence.Row) string {
	return fmt.Sprintf("%s  %s of %s", eventID(e), e.Event.Type, e.Event.Aggregate)
}

func resolveEvents(p pane, list []evidence.Row, as, verb string) func(dialog) tea.Cmd {
	return p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
		return applyToEach(list, verb, "event", func(e evidence.Row) error {
			_, err := p.svc.ResolveEvidence(ctx, admin.EvidenceAction{Action: a, ID: e.ID, As: as})
			return err
		})
	})
}
