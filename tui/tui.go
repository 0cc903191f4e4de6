// Package tui is the operator's terminal interface to an admin.API.
//
// Every screen is a value with a pure update function. All calls to the service run in
// commands, in the background, with a deadline. An update reads no clock, and drops a
// response that a newer request has overtaken. A selection is an ID, never a row number,
// and a dialog stays bound to the rows that it was opened for.
//
// The TUI never opens an SQLite store, because its lock would keep the relay from starting.
// "make docs-tui" generates docs/reference/tui.md from the screens.
//
// This package is the app: navigation, the frame, dialogs and loading. The screens are in
// internal/screens, and are built from the list and the detail view of internal/kit.
//
// # Adding a screen
//
// Seven screens are numbered tabs. Any other is opened with ":name" and closed with esc. Add an
// entry to screens.Others. The help, the command line's completion and the size tests then
// include it. Build the screen with kit.NewList or kit.NewDetail, and declare each of its keys
// as a kit.Action. internal/screens/invites.go is a short example.
//
// In tests, newRealRelay runs the whole program on a real store:
//
//	r.command("invites").press("x").types("why").press("enter", "y").sees("revoked invite")
//
// Add .fits() to check a view at every supported window size. To get every tab as an SVG picture,
// in two sizes on a light and a dark background, run:
//
//	go test ./tui -run TestPictures -artifacts -outputdir DIR
package tui

import (
	"cmp"
	"io"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
)

// Options configures Run and Once.
type Options struct {
	Service  admin.API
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
	// Suggest adds the flags that select a relay to the commands that text suggests. context is
	// one of Contexts, or "" for the relay that the TUI started with. It may be nil.
	Suggest func(text, context string) string
	// Traffic returns the bytes exchanged with relays so far. If it is set, a screen that causes
	// much traffic is refreshed less often.
	Traffic func() int64

	screens         []screens.Entry // nil means screens.Others()
	copyToClipboard func(s string)
	schedule        func(time.Duration, func(time.Time) tea.Msg) tea.Cmd
}

// Context is a named relay that the operator can switch to.
type Context struct {
	Name            string
	Where, StoreDir string // as in Options
	// Connect returns the relay's service. It runs in the background, and is not called again
	// once it has succeeded. Options.ReadOnly applies to every context.
	Connect func() (admin.API, error)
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
		o.screens = screens.Others()
	}
	if o.schedule == nil {
		o.schedule = tea.Tick
	}
	if o.Gone == nil {
		o.Gone = func(error) bool { return false }
	}
	if o.Unsent == nil {
		o.Unsent = func(error) bool { return false }
	}
	if o.Traffic == nil {
		o.Traffic = func() int64 { return 0 }
	}
	if o.StartCommand == nil {
		o.StartCommand = func(storeDir string) string { return "agentmbx relay serve --store-dir " + input.ShellQuote(storeDir) }
	}
	o.Refresh = max(MinRefresh, min(MaxRefresh, cmp.Or(o.Refresh, DefaultRefresh)))
	return o
}

// relayName returns the name of the context, or else the relay's URL or folder.
func (o Options) relayName() string {
	if _, taken := kit.FindByID(o.Contexts, o.Where, contextName); taken && o.Context == "" {
		return "./" + o.Where // a relative folder must not pass for the context of that name
	}
	return cmp.Or(o.Context, o.Where)
}
