package tui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// gadgets is the data behind two example screens, ":gadgets" and ":trace ID".
type gadgets struct {
	names []string
	last  admin.Action
}

func newGadgets(n int) *gadgets {
	w := &gadgets{}
	for i := range n {
		w.names = append(w.names, fmt.Sprintf("gadget-%04d", i))
	}
	return w
}

func (g *gadgets) register(o *Options) {
	o.screens = []screens.Entry{
		{Name: "gadgets", About: "list and delete gadgets", Open: g.list},
		{Name: "trace", Arg: "ID", About: "follow a message", Open: func(id string) kit.Screen {
			return kit.NewDetail(kit.DetailSpec[string]{
				Title: "Trace › " + id, Modes: []string{"short", "long"},
				Fetch: func(_ context.Context, _ kit.Env, mode string) (string, error) { return mode + " trace of " + id, nil },
				Lines: func(e kit.Env, d kit.Detail[string]) []string {
					return e.DrawFacts(describe.Facts{{Label: "found", Value: d.Value}})
				},
			})
		}},
	}
}

func (g *gadgets) fetch(_ context.Context, p admin.Paging) (admin.Page[string], error) {
	return pageOf(g.names, p)
}

func (g *gadgets) list(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[string]{
		Title: "Gadgets", Caption: "by name", Empty: "no gadgets",
		Columns: []widget.Column{{Title: "NAME"}},
		ID:      func(name string) string { return name },
		Row:     func(_ kit.Env, name string) widget.Row { return widget.Row{Cells: []string{name}} },
		Fetch:   func(kit.Env, kit.Query) kit.Fetch[string] { return g.fetch },
		Facts:   func(_ kit.Env, name string) describe.Facts { return describe.Facts{{Label: "full name", Value: name}} },
		Actions: []kit.Action[string]{
			{Key: widget.Bind("trace", "t"), Run: func(_ kit.Env, name string) kit.Effect { return kit.Effect{Jump: "trace " + name} }},
			{Key: widget.Bind("delete", "x"), Many: true, Dialog: func(_ kit.Env, rows []string) kit.Dialog {
				return kit.Dialog{Title: "Delete " + display.Plural(len(rows), "gadget") + "?", Reason: kit.RequiredReason,
					Apply: func(_ context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
						g.names, g.last = slices.DeleteFunc(g.names, func(n string) bool { return slices.Contains(rows, n) }), a
						return kit.Result{Text: "deleted " + strings.Join(rows, ", ")}, nil
					}}
			}},
			{Key: widget.Bind("create", "a"), NoRow: true, Dialog: func(kit.Env, []string) kit.Dialog {
				return kit.Dialog{Title: "Create a gadget?", Fields: []kit.Field{{Label: "name", Required: true}}, Reason: kit.RequiredReason,
					Apply: func(_ context.Context, _ admin.Action, f kit.Form) (kit.Result, error) {
						g.names = append(g.names, f.Value("name"))
						return kit.Result{Text: "created", Value: "secret-token", Lines: []string{"It is shown only once."}}, nil
					}}
			}},
		},
	}, filter)
}

func TestListScreenActions(t *testing.T) {
	t.Parallel()
	w := newGadgets(3)
	s := newDriver(t, newFullService(), w.register).command("gadgets").sees("[Gadgets]", "gadget-0002")
	s.press(" ", " ", "x").sees("Delete 2 gadgets?").types("unused").press("enter", "y").sees("deleted gadget-0000, gadget-0001").lacks("marked")
	if want := (admin.Action{Actor: "cli:test", Reason: "unused"}); w.last != want {
		t.Errorf("got %+v; want %+v", w.last, want)
	}
	s.press("enter").sees("full name  gadget-0002").press("x").types("why").press("enter", "y").sees("no longer in this list").lacks("x delete")
	s.press("esc").sees("no gadgets").lacks("x delete")

	s.press("a").types("new").press("enter").types("why").press("enter", "y").sees("secret-token", "only once")
	s.advance(time.Minute).press("enter", "1", "q").sees("secret-token").press("esc").lacks("secret-token").sees("▸  new")
}

func TestResultSurvivesClosingItsScreen(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), newGadgets(1).register).command("gadgets").press("a").types("new").press("enter").types("why").press("enter")
	var write tea.Cmd
	s.app, write = s.app.handleMsg(keyNamed("y"))
	s.press("esc").runCmd(write)
	s.sees("secret-token")
}

func TestListScreenFiltersAcrossPages(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), newGadgets(3500).register)
	for _, text := range []string{"3456", "GAD…3456", "gad...456", "gad~3456"} {
		s.command("gadgets " + text).sees("gadget-3456").lacks("gadget-0000")
	}
	s.press("esc").sees("gadget-0000")
}

func TestListScreenOffersNoWritesWhenReadOnly(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), newGadgets(3).register, readOnly).command("gadgets").sees("t trace").lacks("x delete").lacks("a create").lacks("mark")
	s.press("x").lacks("Delete").sees("read-only")
}

func TestJumpAndReturn(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), newGadgets(3).register).showTab(atJobs).command("gadgets")
	s.press("j", "t").sees("[Trace]", "short trace of gadget-0001", "o long").press("o").sees("long trace of gadget-0001")
	s.press("esc").sees("[Gadgets]", "▸  gadget-0001").press("esc").sees("[6 Jobs]")
	s.command("gadgets").press("tab").sees("[7 Log]").lacks("Gadgets")
	for range 3 * maxStacked {
		s.command("trace x")
	}
	if got, want := len(s.app.tabs), len(tabNames())+maxStacked; got != want {
		t.Errorf("got %d open screens; want %d", got, want)
	}
}

func TestResponseForClosedScreenIsDropped(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService(), newGadgets(3).register).press(":").types("gadgets 0001")
	var late tea.Cmd
	s.app, late = s.app.handleMsg(keyNamed("enter"))
	s.press("1").command("gadgets").runCmd(late)
	s.sees("gadget-0000", "gadget-0002")
}
