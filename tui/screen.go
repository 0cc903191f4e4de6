package tui

import (
	"context"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// screen is a numbered tab or a registered screen. Screens are values: update returns a new
// screen and leaves the receiver unchanged.
//
// The app sends each screen its size (tea.WindowSizeMsg), the time (tickMsg), the results
// of its own commands and, while it is displayed, key presses. The app also displays the
// error of any fallibleMsg.
type screen interface {
	// update handles a message. It must not call the service or read the clock.
	update(msg tea.Msg) (screen, tea.Cmd)
	// view draws the screen within w columns and h lines.
	view(w, h int) string
	// load returns a command that fetches the screen's data. The command must return a
	// single message, not a batch. The app calls load when the screen is opened, on each
	// refresh and after a reloadMsg, but never while a load is in flight.
	load() tea.Cmd
	title() string
	// keyBindings returns the currently available keys, for the footer and the help.
	keyBindings() []key.Binding
	// isTyping reports whether an input is capturing keys. If so, the app does not treat q,
	// digits and tab as commands.
	isTyping() bool
	// goBack closes the screen's open dialog, child or filter. It returns false if there was
	// nothing to close.
	goBack() (screen, bool)
}

// env holds the dependencies that every screen shares.
type env struct {
	svc         admin.API
	actor       string
	storeDir    string
	relayName   string // the current context, or else the relay's URL or folder
	contextFlag string // selects this relay in a shell; "" if it has no saved context
	contexts    []Context
	theme       *widget.Theme // nil draws without colour
	// schedule delivers a message after a delay. If it is nil, tea.Tick is used.
	schedule func(time.Duration, func(time.Time) tea.Msg) tea.Cmd
}

// tickMsg holds the current time. Every screen receives one at least once a second.
type tickMsg time.Time

// callTimeout is the time limit for a request to the admin service. Tests raise it.
var callTimeout = 10 * time.Second

// request returns a command that calls the service with a deadline and passes the
// outcome to toMsg. A message that can hold an error must be a fallibleMsg.
func request[T any](call func(ctx context.Context) (T, error), toMsg func(T, error) tea.Msg) tea.Cmd {
	return func() tea.Msg {
		ctx, stop := context.WithTimeout(context.Background(), callTimeout)
		defer stop()
		return toMsg(call(ctx))
	}
}

// response is the outcome of a request that needs no message type of its own.
type response[T any] struct {
	value T
	err   error
}

func asResponse[T any](v T, err error) tea.Msg { return response[T]{v, err} }

func (r response[T]) responseErr() error { return r.err }

// fallibleMsg is a response that may hold an error. The app displays the error in the
// frame, so the screen can keep showing its old data. If a load fails because the relay is
// unreachable, the screen does not receive the response. It receives all other responses.
type fallibleMsg interface{ responseErr() error }

// relayState is what every screen knows about the relay. The app broadcasts each change.
type relayState struct {
	disconnected bool
	readOnly     bool
	hasEvidence  bool
}

// doneMsg holds the outcome of an action. The app displays it in the status line, forwards
// it to the screen and reloads the screen.
type doneMsg struct {
	result
	err    error
	isHint bool // nothing was written
}

// reloadMsg asks the app to reload the screen, after any load in flight has finished. The
// screen must itself drop responses to outdated requests.
type reloadMsg struct{}

func reload() tea.Msg { return reloadMsg{} }

// copyMsg asks the app to copy text to the terminal's clipboard.
type copyMsg string

func copyText(s string) tea.Cmd { return sendMsg(copyMsg(s)) }

func sendMsg(msg tea.Msg) tea.Cmd { return func() tea.Msg { return msg } }
