package tui

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newContextList returns the contexts, including the relay that the TUI started with.
// Each keeps its first connection.
func newContextList(o Options) []Context {
	list := slices.Clone(o.Contexts)
	if _, ok := kit.FindByID(list, o.Context, contextName); !ok {
		list = slices.Insert(list, 0, Context{Name: o.relayName(), Where: o.Where, StoreDir: o.StoreDir})
	}
	for i, c := range list {
		var mu sync.Mutex
		var connected admin.API
		if c.Name == o.relayName() {
			connected = o.Service
		}
		list[i].Connect = func() (admin.API, error) {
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
// hangs delays no other. None of its messages is a kit.Response, because they say nothing
// about the connection to the current relay.
type contextsScreen struct {
	kit.Screen // the list
	contexts   []Context
	probes     *probes
}

// probe is the last status of a context's relay.
type probe struct {
	name         string // empty until the first response
	status       admin.Status
	err          error
	pendingSince time.Time // zero unless a request is in flight
}

// probes is shared with the list, whose filter reads it in the background.
type probes struct {
	mu     sync.Mutex
	byName map[string]probe
}

func (p *probes) get(name string) probe {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byName[name]
}

func (p *probes) set(name string, to probe) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byName[name] = to
}

// contextsMsg holds the rows of the list, and starts the probes.
type contextsMsg struct{ page tea.Msg }

func newContexts(contexts []Context) kit.Screen {
	m := contextsScreen{contexts: contexts, probes: &probes{byName: map[string]probe{}}}
	m.Screen = kit.NewList(kit.ListSpec[Context]{
		Title: "Contexts", Caption: "to add a relay, run agentmbx relay context add NAME --url URL", ID: contextName, Row: m.row, WrapLast: true,
		Columns: []widget.Column{{Title: "NAME", IsName: true}, {Title: "HEALTH", Tone: healthTone}, {Title: "RELAY", IsName: true, Drop: 1}, {Title: "VERSION", Drop: 2}, {Title: "DETAIL", IsText: true}},
		Fetch: func(kit.Env, kit.Query) kit.Fetch[Context] {
			return kit.OnePage(func(context.Context) ([]Context, error) { return contexts, nil })
		},
		Actions: []kit.Action[Context]{{Key: widget.Bind("switch", "enter"), Run: func(_ kit.Env, c Context) kit.Effect { return kit.Effect{Jump: "ctx " + c.Name} }}},
	}, "")
	return m
}
func (m contextsScreen) Load(e kit.Env) tea.Cmd {
	load := m.Screen.Load(e)
	return func() tea.Msg { return contextsMsg{load()} }
}

func (m contextsScreen) Update(e kit.Env, msg tea.Msg) (_ kit.Screen, effect kit.Effect) {
	switch msg := msg.(type) {
	case probe:
		m.probes.set(msg.name, msg)
	case contextsMsg:
		m.Screen, effect = m.Screen.Update(e, msg.page)
		for _, c := range m.contexts {
			if p := m.probes.get(c.Name); p.pendingSince.IsZero() {
				p.pendingSince = e.Now
				m.probes.set(c.Name, p)
				effect.Cmd = tea.Batch(effect.Cmd, probeContext(c))
			}
		}
	default:
		m.Screen, effect = m.Screen.Update(e, msg)
	}
	return m, effect
}

func (m contextsScreen) Back() (_ kit.Screen, cleared bool) {
	m.Screen, cleared = m.Screen.Back()
	return m, cleared
}

func probeContext(c Context) tea.Cmd {
	return kit.Request(func(ctx context.Context) (admin.Status, error) {
		svc, err := c.Connect()
		if err != nil {
			return admin.Status{}, err
		}
		return svc.Status(ctx)
	}, func(s admin.Status, err error) tea.Msg { return probe{name: c.Name, status: s, err: err} })
}

func (m contextsScreen) row(e kit.Env, c Context) widget.Row {
	p, access := m.probes.get(c.Name), ""
	health, problem := p.describeHealth(e.Now)
	if p.status.ReadOnly {
		access = "read-only"
	}
	if c.Name == e.RelayName {
		c.Name += " (current)"
	}
	return widget.Row{Alarm: problem != "", Cells: []string{c.Name, health, c.Where, p.status.Version, kit.Join("; ", access, problem)}}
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
		return strings.ToUpper(display.Plural(len(p.status.Problems), "alarm")), p.status.Problems[0]
	}
	return "healthy", ""
}

func healthTone(health string) widget.Tone {
	if health == "healthy" {
		return widget.Good
	}
	return widget.Plain
}
