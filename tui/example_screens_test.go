package tui

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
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
	o.screens = []screenSpec{
		{name: "gadgets", about: "list and delete gadgets", open: g.list},
		{name: "trace", arg: "ID", about: "follow a message", open: func(p pane, id string) screen {
			return newDetailScreen(p, detailSpec[string]{
				title: "Trace › " + id, modes: []string{"short", "long"},
				fetch: func(_ context.Context, mode string) (string, error) { return mode + " trace of " + id, nil },
				lines: func(m detailScreen[string], g, _ int) []string {
					return drawDetailRows(m.theme, []detailRow{{label: "found", text: m.value}}, g)
				},
			})
		}},
	}
}

func (g *gadgets) list(p pane, arg string) screen {
	return newListScreen(p, listSpec[string]{
		title: "Gadgets", caption: "by name", empty: "no gadgets", filter: arg,
		columns: []widget.Column{{Title: "NAME"}},
		id:      func(name string) string { return name },
		row:     func(_ time.Time, name string) widget.Row { return widget.Row{Cells: []string{name}} },
		fetch: func(_ context.Context, p admin.Paging) (page admin.Page[string], err error) {
			from, _ := strconv.Atoi(p.After)
			to := min(len(g.names), from+p.Limit)
			page.Items = slices.Clone(g.names[from:to])
			if to < len(g.names) {
				page.Next = strconv.Itoa(to)
			}
			return page, nil
		},
		detail: func(_ time.Time, name string) []detailRow { return []detailRow{{label: "full name", text: name}} },
		actions: []rowAction[string]{
			{key: widget.Bind("trace", "t"), run: func(name string) tea.Cmd { return jumpTo("trace", name) }},
			{key: widget.Bind("delete", "x"), many: true, dialog: func(p pane, rows []string) dialog {
				return dialog{title: "Delete " + countOf(len(rows), "gadget") + "?", needsReason: true,
					onConfirm: p.submitWrite(func(_ context.Context, a admin.Action, _ dialog) (result, error) {
						g.names, g.last = slices.DeleteFunc(g.names, func(n string) bool { return slices.Contains(rows, n) }), a
						return result{text: "deleted " + strings.Join(rows, ", ")}, nil
					})}
			}},
			{key: widget.Bind("create", "a"), noRow: true, dialog: func(p pane, _ []string) dialog {
				return dialog{title: "Create a gadget?", fields: []formField{{label: "name", required: true}}, needsReason: true,
					onConfirm: p.submitWrite(func(_ context.Context, _ admin.Action, d dialog) (result, error) {
						g.names = append(g.names, d.fieldValue("name"))
						return result{text: "created", value: "secret-token", lines: []string{"It is shown only once."}}, nil
					})}
			}},
		},
	})
}

func TestListScreenActions(t *testing.T) {
	t.Parallel()
	w := newGadgets(3)
	s := newDriver(t, newFullService(), w.register).command("gadgets").sees("[Gadgets]", "gadget-0002")
	s.press(" ", " ", "x").sees("Delete 2 gadgets?").types("unused").press("enter", "y").sees("deleted gadget-0000, gadget-0001").lacks("marked")
	if want := (admin.Action{Actor: "cli:test", Reason: "unused"}); w.last != want {
		t.Errorf("got %+v; want %+v", w.last, want)
	}
	s.press("enter").sees("full name       gadget-0002").press("x").types("why").press("enter", "y").sees("no gadgets").lacks("x delete")

	s.press("a").types("new").press("enter").types("why").press("enter", "y").sees("secret-token", "only once")
	s.advance(time.Minute).press("enter", "1").sees("secret-token").press("esc").lacks("secret-token").sees("▸  new")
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
	if got, want := len(s.app.tabs), len(tabNames)+maxStacked; got != want {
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
