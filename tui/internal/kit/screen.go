// Package kit has the parts from which the TUI's screens are built: a list, a detail view, their
// actions and filters, and a dialog. It knows no particular screen, and nothing of the app.
package kit

import (
	"context"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Screen is a numbered tab, or anything that is opened over one. Screens are values: a method
// returns a new screen and leaves the receiver unchanged.
type Screen interface {
	Title() string
	// Load returns a command that fetches the screen's data, or nil. The command returns a
	// single message. The app calls Load when the screen is shown, on each refresh and for
	// Effect.Reload, but never while a load is in flight.
	Load(Env) tea.Cmd
	// Update handles a key, the result of one of the screen's commands, or one of this package's
	// messages. It must not call the service or read the clock.
	Update(Env, tea.Msg) (Screen, Effect)
	// View draws the screen within Env.Width columns and Env.Height lines.
	View(Env) string
	// Keys returns the screen's keys for the help. The footer shows the enabled ones.
	Keys(Env) []key.Binding
	// IsTyping reports whether an input is capturing keys, which are then not commands.
	IsTyping() bool
	// Back clears a filter or the marks. It reports whether there was anything to clear.
	Back() (Screen, bool)
}

// Env is what the app knows now. It is passed to every call, so no screen keeps a stale copy.
type Env struct {
	Service     admin.API
	Actor       string
	StoreDir    string        // "" for a remote relay
	RelayName   string        // the current context, or else the URL or folder of the admin API
	RelayLabel  string        // names the relay to the operator: its context, or else its public URL
	ContextFlag string        // selects this relay in a shell; "" if it has no saved context
	Theme       *widget.Theme // nil draws without colour

	AddTarget func(text string) string // see Suggest; may be nil

	Now           time.Time
	Width, Height int
	Role          Role

	Status       admin.Status // zero until the relay has responded
	StaleReason  string       // why Status may be out of date, or ""
	Disconnected bool
	ReadOnly     bool

	Paused         bool // the operator has stopped the refreshes
	Slowed         bool // the screen is refreshed less often than usual, so its data may be old
	IsTimedRefresh bool // the timer started this load, so it may reuse data that changes slowly
}

// Role is the purpose for which a screen is drawn.
type Role int

const (
	Interactive Role = iota
	Companion        // beside the screen that has the keys, so without a selection
	Snapshot         // as text, so also without a frame
)

// Panel returns a frame for a screen or a part of one.
func (e Env) Panel(title string) widget.Panel {
	return widget.Panel{Theme: e.Theme, Title: title, Bare: e.Role == Snapshot}
}

// Sized returns e for an area of another size.
func (e Env) Sized(w, h int) Env {
	e.Width, e.Height = max(0, w), max(0, h)
	return e
}

// Inside returns e for the text in a panel of its size.
func (e Env) Inside() Env { return e.Sized(e.Width-widget.PanelCells, e.Height-widget.PanelLines) }

// Describer describes results for a detail view.
func (e Env) Describer() describe.Describer { return describe.Describer{Now: e.Now} }

// RowDescriber describes results for the narrow columns of a table.
func (e Env) RowDescriber() describe.Describer {
	return describe.Describer{Now: e.Now, TimeFormat: e.Ago}
}

// Suggest adds the flags that select this relay to the commands that text suggests.
func (e Env) Suggest(text string) string {
	if e.AddTarget == nil {
		return text
	}
	return e.AddTarget(text)
}

// Effect is what a screen asks of the app. The app carries it out before the next key, so a
// fast typist cannot overtake it. A command may also return an Effect as its message.
type Effect struct {
	Cmd    tea.Cmd // its result is passed to the screen
	Reload bool    // load the screen, after any load in flight

	Close bool   // close this screen, before any Open
	Open  Screen // open over this screen
	Named bool   // Open is a subject of its own, not a part of this screen, so the tab line names it
	Jump  string // run this on the command line, such as "trace ID"

	Dialog *Dialog
	Copy   string // for the clipboard
	Hint   string // for the status line
	Err    error  // for the status line
}

// RefreshMsg precedes a load that the operator requested, which the screen must not skip.
type RefreshMsg struct{}

// ConfirmedMsg notifies a screen that the operator has confirmed its dialog.
type ConfirmedMsg struct{}

// DoneMsg holds the outcome of a dialog. The app displays it, passes it to the screen that
// opened the dialog, and reloads that screen.
type DoneMsg struct {
	Result
	Err error
}

// FillsWindow reports whether the result needs more than the status line.
func (m DoneMsg) FillsWindow() bool {
	if m.Err != nil {
		return len(m.Facts) > 0
	}
	return len(m.Facts) > 0 || len(m.Lines) > 0 || m.Value != "" || m.Summary != nil
}

// Response is a message that may hold an error, which the app displays in the frame, so that
// the screen can keep showing its old data. If a load fails because the relay is unreachable,
// the screen does not receive the response.
type Response interface{ ResponseErr() error }

func (m DoneMsg) ResponseErr() error { return m.Err }

// ErrorOf returns the error of a Response, and nil for any other message.
func ErrorOf(msg tea.Msg) error {
	if r, ok := msg.(Response); ok {
		return r.ResponseErr()
	}
	return nil
}

// The time limits of a read and of a write, which may work in batches. Tests raise them.
var (
	ReadTimeout  = 10 * time.Second
	WriteTimeout = time.Minute
)

// Request returns a command that calls the service with a deadline and passes the outcome to toMsg.
func Request[T any](call func(ctx context.Context) (T, error), toMsg func(T, error) tea.Msg) tea.Cmd {
	return func() tea.Msg {
		ctx, stop := context.WithTimeout(context.Background(), ReadTimeout)
		defer stop()
		return toMsg(call(ctx))
	}
}

// Later returns the effect of calling the service in the background to choose an effect.
func Later(choose func(ctx context.Context) (Effect, error)) Effect {
	return Effect{Cmd: Request(choose, func(e Effect, err error) tea.Msg {
		if err != nil {
			return Effect{Err: err}
		}
		return e
	})}
}

// maxLoads limits the loads of one call of LoadNow.
const maxLoads = 4

// LoadNow loads a screen synchronously until it needs no more data, at most maxLoads times.
func LoadNow(ctx context.Context, e Env, s Screen) (Screen, error) {
	for range maxLoads {
		load := s.Load(e)
		if load == nil || ctx.Err() != nil {
			return s, ctx.Err()
		}
		msg := load()
		if err := ErrorOf(msg); err != nil {
			return s, err
		}
		var effect Effect
		if s, effect = s.Update(e, msg); !effect.Reload {
			break
		}
	}
	return s, nil
}
