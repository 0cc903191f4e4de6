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
)

// widgets is the data behind two example screens, ":widgets" and ":trace ID".
type widgets struct {
	names []string
	last  admin.Action
}

func newWidgets(n int) *widgets {
	w := &widgets{}
	for i := range n {
		w.names = append(w.names, fmt.Sprintf("widget-%04d", i))
	}
	return w
}

func (w *widgets) register(o *Options) {
	o.screens = []screenSpec{
		{name: "widgets", about: "list and delete widgets", open: w.list},
		{name: "trace", arg: "ID", about: "follow a message", open: func(p pane, id string) screen {
			return newDetailScreen(p, detailSpec[string]{
				title: "Trace › " + id, modes: []string{"short", "long"},
				fetch: func(_ context.Context, mode string) (string, error) { return mode + " trace of " + id, nil },
				lines: func(m detailScreen[string], w, _ int) []string {
					return facts(m.look, []fact{{label: "found", text: m.value}}, w)
				},
			})
		}},
	}
}

func (w *widgets) list(p pane, arg string) screen {
	return newListScreen(p, listSpec[string]{
		title: "Widgets", caption: "by name", empty: "no widgets", filter: arg,
		columns: []column{{title: "NAME"}},
		id:      func(name string) string { return name },
		row:     func(_ time.Time, name string) tableRow { return tableRow{cells: []string{name}} },
		fetch: func(_ context.Context, p admin.Paging) (page admin.Page[string], err error) {
			from, _ := strconv.Atoi(p.After)
			to := min(len(w.names), from+p.Limit)
			page.Items = slices.Clone(w.names[from:to])
			if to < len(w.names) {
				page.Next = strconv.Itoa(to)
			}
			return page, nil
		},
		detail: func(_ time.Time, name string) []fact { return []fact{{label: "full name", text: name}} },
		actions: []rowAction[string]{
			{key: bind("trace", "t"), run: func(name string) tea.Cmd { return jump("trace", name) }},
			{key: bind("delete", "x"), many: true, dialog: func(p pane, rows []string) dialog {
				return dialog{title: "Delete " + counted(len(rows), "widget") + "?", reason: true,
					do: p.submit(func(_ context.Context, a admin.Action, _ dialog) (result, error) {
						w.names, w.last = slices.DeleteFunc(w.names, func(n string) bool { return slices.Contains(rows, n) }), a
						return result{text: "deleted " + strings.Join(rows, ", ")}, nil
					})}
			}},
			{key: bind("create", "a"), noRow: true, dialog: func(p pane, _ []string) dialog {
				return dialog{title: "Create a widget?", extra: []field{{label: "name", must: true}}, reason: true,
					do: p.submit(func(_ context.Context, _ admin.Action, d dialog) (result, error) {
						w.names = append(w.names, d.value("name"))
						return result{text: "created", value: "secret-token", lines: []string{"It is shown only once."}}, nil
					})}
			}},
		},
	})
}

func TestListScreenActions(t *testing.T) {
	t.Parallel()
	w := newWidgets(3)
	s := newStage(t, full(), w.register).command("widgets").sees("[Widgets]", "widget-0002")
	s.press(" ", " ", "x").sees("Delete 2 widgets?").types("unused").press("enter", "y").sees("deleted widget-0000, widget-0001").lacks("marked")
	if want := (admin.Action{Actor: "cli:test", Reason: "unused"}); w.last != want {
		t.Errorf("got %+v; want %+v", w.last, want)
	}
	s.press("enter").sees("full name       widget-0002").press("x").types("why").press("enter", "y").sees("no widgets").lacks("x delete")

	s.press("a").types("new").press("enter").types("why").press("enter", "y").sees("secret-token", "only once")
	s.later(time.Minute).press("enter", "1").sees("secret-token").press("esc").lacks("secret-token").sees("▸  new")
}

func TestResultSurvivesClosingItsScreen(t *testing.T) {
	t.Parallel()
	s := newStage(t, full(), newWidgets(1).register).command("widgets").press("a").types("new").press("enter").types("why").press("enter")
	var write tea.Cmd
	s.app, write = s.app.take(keyNamed("y"))
	s.press("esc").play(write)
	s.sees("secret-token")
}

func TestListScreenFiltersAcrossPages(t *testing.T) {
	t.Parallel()
	s := newStage(t, full(), newWidgets(3500).register)
	for _, text := range []string{"3456", "WID…3456", "wid...456", "wid~3456"} {
		s.command("widgets " + text).sees("widget-3456").lacks("widget-0000")
	}
	s.press("esc").sees("widget-0000")
}

func TestListScreenOffersNoWritesWhenReadOnly(t *testing.T) {
	t.Parallel()
	s := newStage(t, full(), newWidgets(3).register, readOnly).command("widgets").sees("t trace").lacks("x delete").lacks("a create").lacks("mark")
	s.press("x").lacks("Delete").sees("read-only")
}

func TestJumpAndReturn(t *testing.T) {
	t.Parallel()
	s := newStage(t, full(), newWidgets(3).register).show(atJobs).command("widgets")
	s.press("j", "t").sees("[Trace]", "short trace of widget-0001", "o long").press("o").sees("long trace of widget-0001")
	s.press("esc").sees("[Widgets]", "▸  widget-0001").press("esc").sees("[6 Jobs]")
	s.command("widgets").press("tab").sees("[7 Log]").lacks("Widgets")
	for range 3 * maxStacked {
		s.command("trace x")
	}
	if got, want := len(s.app.tabs), len(tabNames)+maxStacked; got != want {
		t.Errorf("got %d open screens; want %d", got, want)
	}
}

func TestResponseForClosedScreenIsDropped(t *testing.T) {
	t.Parallel()
	s := newStage(t, full(), newWidgets(3).register).press(":").types("widgets 0001")
	var late tea.Cmd
	s.app, late = s.app.take(keyNamed("enter"))
	s.press("1").command("widgets").play(late)
	s.sees("widget-0000", "widget-0002")
}
