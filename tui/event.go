package tui

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

// event is one event of evidence that can't be projected: it does not change until a
// person decides about it.
type event struct {
	textPane
	is    evidence.Row
	asked bool // something is being done to it
	gone  bool // it was sent again or discarded
}

// eventID is what commands call an event.
func eventID(e evidence.Row) string { return strconv.FormatInt(e.ID, 10) }

// eventSince is when the last attempt to project an event began, or else when it
// happened.
func eventSince(e evidence.Row) time.Time {
	if e.ClaimedAt.IsZero() {
		return e.Event.At
	}
	return e.ClaimedAt
}

func (m event) load() tea.Cmd { return nil }

func (m event) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	switch msg := msg.(type) {
	case doneMsg:
		if m.asked {
			m.asked, m.gone = false, msg.err == nil || errors.Is(msg.err, admin.ErrNotFound)
		}
	case tea.KeyMsg:
		return m.key(msg)
	}
	return m, nil
}

func (m event) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	open := m.dialog != nil
	p, cmd, handled := m.press(msg, len(m.lines(m.w)))
	if m.textPane = p; handled {
		m.asked = m.asked || open && m.dialog == nil && cmd != nil
		return m, cmd
	}
	switch {
	case key.Matches(msg, keys.Copy):
		cmd = copyText(eventID(m.is))
	case key.Matches(msg, keys.Resend, keys.Discard) && !m.gone:
		m.pane, cmd = m.ask(m.eventDialog(msg, []evidence.Row{m.is}))
	}
	return m, cmd
}

func (m event) back() (screen, bool) {
	p, was := m.leave()
	m.pane = p
	return m, was
}

func (m event) title() string { return "event " + eventID(m.is) }

func (m event) bindings() (list []key.Binding) {
	if now := m.keysNow(); now != nil {
		return now
	}
	if !m.gone {
		list = m.offAll(keys.Resend, keys.Discard)
	}
	return append(append(list, keys.Copy, keys.Back), moving()...)
}

func (m event) view(w, h int) string { return m.show(m.lines(w), w, h) }

// reasonRows is as much as the longest reason takes in the narrowest window.
const reasonRows = 20

func (m event) lines(w int) []string {
	e := m.is.Event
	state := fact{label: "state", text: "poison: it cannot be projected (copied to the sink). Fix the cause and resend it (s), or discard it (x).", alarm: true}
	if m.gone {
		state = fact{label: "state", text: "resolved and removed from the list"}
	}
	lines := facts(m.look, []fact{
		state,
		{label: "reason", text: orNone(m.is.Reason), rows: reasonRows},
		{label: "attempts", text: count(int64(m.is.Attempts))},
		{label: "last attempt", text: when(m.now, m.is.ClaimedAt)},
		{label: "occurred", text: when(m.now, e.At)},
		{label: "type", text: e.Type},
		{label: "about", text: fmt.Sprintf("%s, sequence %d", e.Aggregate, e.AggregateSeq)},
		{label: "deleted with", text: fenceText(e.Fence)},
		{label: "class", text: string(e.Class)},
		{label: "organisation", text: e.OrgID.String()},
		{label: "event ID", text: e.ID.String()},
		{label: "outbox ID", text: eventID(m.is)},
	}, w)
	if len(e.Payload) == 0 || string(e.Payload) == "null" { // the admin API omits it
		return lines
	}
	lines = append(lines, "", m.look.heading(cut("Payload", w)))
	return append(lines, wrapLines(prettyJSON(e.Payload), w)...)
}

// fenceText is what an event is deleted with.
func fenceText(f evidence.Fence) string {
	s := strings.Join(nonEmpty(string(f.Resource), f.ID), " ")
	if f.Version != 0 {
		s += fmt.Sprintf(", version %d", f.Version)
	}
	return orNone(s)
}

// eventDialog asks before events are sent again or discarded; msg is the key for it.
func (d env) eventDialog(msg tea.KeyMsg, list []evidence.Row) dialog {
	g := dialog{lines: append(firstOf(list, func(e evidence.Row) string {
		return fmt.Sprintf("%s  %s of %s", eventID(e), e.Event.Type, e.Event.Aggregate)
	}), "")}
	n := counted(int64(len(list)), "event")
	as, did, says := admin.EvidenceRequeue, "queued again", theirs(list, "It is retried now, with its attempt count reset.", "They are retried now, with their attempt counts reset.")
	g.title = "Send " + n + " again?"
	if key.Matches(msg, keys.Discard) {
		as, did, says = admin.EvidenceDiscard, "discarded", theirs(list, "The event is deleted and never reaches the evidence sink.", "The events are deleted and never reach the evidence sink.")
		g.title, g.word, g.reason = "Discard "+n+"?", "discard", true
	}
	g.lines = append(g.lines, says)
	g.do = func(g dialog) tea.Cmd {
		why := d.action(strings.TrimSpace(g.why))
		return act(func(ctx context.Context) (string, error) {
			return oneByOne(list, did, "event", func(e evidence.Row) error {
				_, err := d.svc.ResolveEvidence(ctx, admin.EvidenceAction{Action: why, ID: e.ID, As: as})
				return err
			})
		})
	}
	return g
}
