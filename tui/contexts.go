package tui

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newContextList returns the contexts, including the relay that the TUI started with.
// Each keeps its first connection.
func newContextList(o Options) []Context {
	list := slices.Clone(o.Contexts)
	if _, ok := findByID(list, o.Context, contextName); !ok {
		list = slices.Insert(list, 0, Context{Name: o.relayName(), Where: o.Where, StoreDir: o.StoreDir})
	}
	for i, c := range list {
		var mu sync.Mutex
		var connected admin.Service
		if c.Name == o.relayName() {
			connected = o.Service
		}
		list[i].Connect = func() (admin.Service, error) {
			mu.Lock()
			defer mu.Unlock()
			if connected != nil {
				return connected, nil
			}
			svc, err := c.Connect()
			if err == nil {
				connected = svc
			}
			return svc, err
		}
	}
	return list
}

func contextName(c Context) string { return c.Name }

// contextsScreen lists the relays. It probes each in a command of its own, so that one that
// hangs delays no other. None of its messages is a fallibleMsg, because they say nothing
// about the connection to the current relay. The app handles enter.
type contextsScreen struct {
	listScreen[Context]
	probes map[string]probe // by context name
}

// probe is the last status of a context's relay.
type probe struct {
	name         string // empty until the first response
	status       admin.Status
	err          error
	pendingSince time.Time // zero unless a request is in flight
}

// contextsMsg holds the rows of the list, and starts the probes.
type contextsMsg struct{ page tea.Msg }

func newContexts(p pane, _ string) screen {
	return contextsScreen{probes: map[string]probe{}, listScreen: newListScreen(p, listSpec[Context]{
		title: "Contexts", id: contextName, minFlexWidth: 20,
		columns: []widget.Column{{Title: "NAME", Width: 18, IsName: true}, {Title: "HEALTH", Width: 11},
			{Title: "RELAY", Width: 22, IsName: true, Drop: 1}, {Title: "VERSION", Width: 8, Drop: 2}, {Title: "DETAIL"}},
		row: func(_ time.Time, c Context) widget.Row { return widget.Row{Cells: []string{c.Where}} }, // for the filter
		fetch: func(context.Context, admin.Paging) (admin.Page[Context], error) {
			return admin.Page[Context]{Items: p.contexts}, nil
		},
		footer: func(listScreen[Context]) []key.Binding {
			return []key.Binding{widget.Bind("switch", "enter"), keys.Filter}
		},
	})}
}

func (m contextsScreen) load() tea.Cmd {
	return func() tea.Msg { return contextsMsg{m.listScreen.load()()} }
}

func (m contextsScreen) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.probes = maps.Clone(m.probes)
	switch msg := msg.(type) {
	case probe:
		m.probes[msg.name] = msg
	case contextsMsg:
		m.listScreen, cmd = m.updateList(msg.page)
		for _, c := range m.contexts {
			if p := m.probes[c.Name]; p.pendingSince.IsZero() {
				p.pendingSince = m.now
				m.probes[c.Name], cmd = p, tea.Batch(cmd, probeContext(c))
			}
		}
	default:
		m.listScreen, cmd = m.updateList(msg)
	}
	return m, cmd
}

func probeContext(c Context) tea.Cmd {
	return request(func(ctx context.Context) (admin.Status, error) {
		svc, err := c.Connect()
		if err != nil {
			return admin.Status{}, err
		}
		return svc.Status(ctx)
	}, func(s admin.Status, err error) tea.Msg { return probe{name: c.Name, status: s, err: err} })
}

func (m contextsScreen) goBack() (_ screen, closed bool) {
	m.listScreen, closed = m.closeInnermost()
	return m, closed
}

func (m contextsScreen) view(w, h int) string {
	m.list.table.Preview = true // an error rarely fits in its row
	return m.list.view(w, h, "to add a relay, run agentmbx relay context add NAME --url URL", "", m.contextRow)
}

func (m contextsScreen) contextRow(c Context) widget.Row {
	p, access := m.probes[c.Name], ""
	health, problem := p.describeHealth(m.now)
	if p.status.ReadOnly {
		access = "read-only"
	}
	if c.Name == m.relayName {
		c.Name += " (current)"
	}
	return widget.Row{Alarm: problem != "", Cells: []string{c.Name, health, c.Where, p.status.Version, joinNonEmpty("; ", access, problem)}}
}

func (p probe) describeHealth(now time.Time) (health, problem string) {
	switch {
	case errors.Is(p.err, context.DeadlineExceeded), !p.pendingSince.IsZero() && now.Sub(p.pendingSince) >= slowResponse:
		return "NO RESPONSE", "the relay does not respond"
	case p.name == "":
		return "checking …", ""
	case p.err != nil:
		return "UNAVAILABLE", p.err.Error()
	case len(p.status.Problems) > 0:
		return strings.ToUpper(countOf(len(p.status.Problems), "alarm")), p.status.Problems[0]
	}
	return "healthy", ""
}

// contextCommand matches the suggested commands that act on the shell's current context.
// A restore command is not one of them: its --store-dir overrides any context.
var contextCommand = regexp.MustCompile(`agentmbx relay (admin|backup|config reload|drill|log|status|verify)\b`)

// withContextFlag adds the flag that selects this relay to a text that suggests a command.
func (e env) withContextFlag(text string) string {
	if e.contextFlag == "" || !contextCommand.MatchString(text) {
		return text
	}
	return text + " (use " + e.contextFlag + ")"
}
