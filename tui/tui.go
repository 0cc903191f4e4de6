// Package tui is the operator's terminal interface to an admin.Service.
//
// Every screen is a value with a pure update function. All calls to the service run in
// commands, in the background, with a deadline. An update reads no clock, and drops a
// response that a newer request has overtaken. A selection is an ID, never a row number,
// and a dialog stays bound to the rows that it was opened for.
//
// The TUI never opens an SQLite store, because its lock would keep the relay from starting.
// "make docs-tui" generates docs/tui.md from the screens.
//
// # Adding a screen
//
// Seven screens are numbered tabs. Any other is opened with ":name" and closed with esc.
// Add a screenSpec to registeredScreens. The help, the command line's completion and the
// size tests then include it. Build the screen with newListScreen (a table) or
// newDetailScreen (one value as text):
//
//	screenSpec{name: "gadgets", about: "list and delete gadgets", open: func(p pane, arg string) screen {
//		return newListScreen(p, listSpec[Gadget]{
//			title: "Gadgets", empty: "no gadgets", filter: arg,
//			columns: []widget.Column{{Title: "NAME", IsName: true}, {Title: "AGE", Width: 7, AlignRight: true}},
//			id:      func(g Gadget) string { return g.ID },
//			row:     func(now time.Time, g Gadget) widget.Row { return widget.Row{Cells: []string{g.Name, formatAge(now, g.At)}} },
//			fetch:   fetchGadgets, // uses p.svc.Gadgets(ctx, paging)
//			actions: []rowAction[Gadget]{{key: widget.Bind("delete", "x"), dialog: func(p pane, rows []Gadget) dialog {
//				return dialog{title: "Delete " + rows[0].Name + "?", needsReason: true,
//					onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, d dialog) (result, error) {
//						return result{text: "deleted"}, deleteGadget(ctx, p.svc, a, rows[0].ID)
//					})}
//			}}},
//		})
//	}}
//
// A dialog can have further fields, read with fieldValue, and a validate function. A result
// with lines or a value stays on screen until it is closed. jumpTo opens another screen.
// example_screens_test.go has a complete example.
//
// In tests, newRealRelay runs the whole program on a real store:
//
//	r.command("gadgets").press("x").types("why").press("enter", "y").sees("deleted")
//
// Add .fits() to check a view at every supported window size.
package tui

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Options configures Run and Once.
type Options struct {
	Service  admin.Service
	Actor    string               // the operator's name, for the relay log
	Where    string               // the store's folder or the relay's URL, for display
	StoreDir string               // used in suggested commands; "" for a remote relay
	ReadOnly bool                 // disables keys that write; only the Service enforces access
	Refresh  time.Duration        // reload interval; 0 means DefaultRefresh
	Gone     func(err error) bool // reports whether err means that the relay is unreachable; may be nil
	Unsent   func(err error) bool // reports whether the failed call never reached the relay; may be nil
	Colour   bool                 // use the terminal's 16-colour palette
	ASCII    bool                 // draw with ASCII characters only
	In       io.Reader
	Out      io.Writer
	Now      func() time.Time // nil means time.Now

	Context  string    // the name of the context that Service belongs to; may be empty
	Contexts []Context // the relays that ":ctx" lists and switches to

	// StartCommand returns the command that starts the relay of a store; nil means "relay serve".
	StartCommand func(storeDir string) string

	screens         []screenSpec // nil means registeredScreens()
	copyToClipboard func(s string)
	schedule        func(time.Duration, func(time.Time) tea.Msg) tea.Cmd
}

// Context is a named relay that the operator can switch to.
type Context struct {
	Name            string
	Where, StoreDir string // as in Options
	// Connect returns the relay's service. It runs in the background, and is not called again
	// once it has succeeded. Options.ReadOnly applies to every context.
	Connect func() (admin.Service, error)
}

// The default value and the limits of Options.Refresh.
const (
	DefaultRefresh = 2 * time.Second
	MinRefresh     = 200 * time.Millisecond
	MaxRefresh     = time.Hour
)

// withDefaults fills in unset options and clamps Refresh.
func (o Options) withDefaults() Options {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.screens == nil {
		o.screens = registeredScreens()
	}
	if o.Gone == nil {
		o.Gone = func(error) bool { return false }
	}
	if o.Unsent == nil {
		o.Unsent = func(error) bool { return false }
	}
	if o.StartCommand == nil {
		o.StartCommand = func(storeDir string) string { return "agentmbx relay serve --store-dir " + storeDir }
	}
	o.Refresh = max(MinRefresh, min(MaxRefresh, cmp.Or(o.Refresh, DefaultRefresh)))
	return o
}

// relayName returns the name of the context, or else the relay's URL or folder.
func (o Options) relayName() string {
	if _, taken := findByID(o.Contexts, o.Where, contextName); taken && o.Context == "" {
		return "./" + o.Where // a relative folder must not pass for the context of that name
	}
	return cmp.Or(o.Context, o.Where)
}

// Once draws at most onceLines lines and runs at most onceLoads loads for each screen.
const (
	onceLines = 40
	onceLoads = 4
)

// Once draws the first view of every numbered tab as plain text, w columns wide.
func Once(ctx context.Context, o Options, w int) (string, error) {
	o.Colour = false
	m := newApp(o)
	m.w, m.h = max(w, minWidth), onceLines+frameLines
	m, _ = m.handleMsg(tea.WindowSizeMsg{Width: m.w, Height: m.h})
	var b strings.Builder
	fmt.Fprintf(&b, "agentmbx relay · %s · %s\n\n", widget.Sanitise(joinNonEmpty(" · ", o.Context, o.Where)), formatTime(m.now))
	for i := range m.tabs {
		t := m.tabs[i]
		s, err := loadOnce(ctx, t.screen)
		if err != nil {
			return b.String(), fmt.Errorf("%s: %w", t.title(), err)
		}
		if first, ok := s.(detailScreen[admin.Overview]); ok { // later screens depend on the status
			m, _ = m.recordStatus(first.value.Status)
		}
		fmt.Fprintf(&b, "== %d %s ==\n", i+1, t.title())
		lines := strings.Split(clipView(s.view(m.w, onceLines), m.w, onceLines), "\n")
		for j := range lines {
			if rest, chosen := strings.CutPrefix(lines[j], "▸"); chosen { // a snapshot has no selection
				lines[j] = " " + rest
			}
			lines[j] = strings.TrimRight(lines[j], " ")
		}
		b.WriteString(strings.TrimRight(strings.Join(lines, "\n"), "\n") + "\n\n")
	}
	return m.encodeForTerminal(strings.TrimRight(b.String(), "\n") + "\n"), nil
}

// loadOnce loads a screen synchronously until it needs no more data, at most onceLoads times.
func loadOnce(ctx context.Context, s screen) (screen, error) {
	for range onceLoads {
		if err := ctx.Err(); err != nil {
			return s, err
		}
		load := s.load()
		if load == nil {
			return s, nil
		}
		msg := load()
		if err := errorOf(msg); err != nil {
			return s, err
		}
		next, cmd := s.update(msg)
		s = next
		if cmd == nil {
			return s, nil
		}
		if _, more := cmd().(reloadMsg); !more {
			return s, nil
		}
	}
	return s, nil
}
