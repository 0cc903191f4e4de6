package tui

import (
	"context"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// screen is a tab or a registered screen. Values, not pointers: update answers the screen
// after a message, and the one before it stays what it was.
//
// The root sends each screen the size of its body (tea.WindowSizeMsg), the time
// (tickMsg), keys while it is shown, and what its own commands answer. It also
// reports the error of any fallibleMsg.
type screen interface {
	// update takes a message. It asks nothing and looks at no clock.
	update(msg tea.Msg) (screen, tea.Cmd)
	// view draws the screen into w columns and h lines, not one more.
	view(w, h int) string
	// load asks the Service anew for what is shown now; its answer comes back as
	// one message, never a batch. The root calls it when the screen is entered, on
	// each refresh and after reload, never twice at once.
	load() tea.Cmd
	title() string
	// keyBindings are the keys that do something here and now, for footer and help.
	keyBindings() []key.Binding
	// isTyping reports whether keys are text for a field of the screen's: then q,
	// digits and tab are no commands.
	isTyping() bool
	// goBack leaves what is open in the screen (a dialog, an item, a filter); false
	// when nothing was.
	goBack() (screen, bool)
}

// env holds the dependencies that every screen shares.
type env struct {
	svc      admin.Service
	actor    string
	storeDir string
	theme    *widget.Theme // nil draws without colour
	// schedule makes a message a while later; nil means tea.Tick.
	schedule func(time.Duration, func(time.Time) tea.Msg) tea.Cmd
}

// tickMsg tells the time. Every screen gets it, each second.
type tickMsg time.Time

// callTimeout bounds what a screen asks.
const callTimeout = 10 * time.Second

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

func (m response[T]) responseErr() error { return m.err }

// fallibleMsg is an answer that may be an error: nil when it is none. The root draws
// the error into the frame, so that a screen need not: it goes on to show what it
// had. When the relay is gone the frame says that, and the screen gets no answer
// of a load at all, and that of anything else as it is.
type fallibleMsg interface{ responseErr() error }

// relayState is what every screen knows about the relay. The root sends it whenever it changes.
type relayState struct {
	disconnected bool
	readOnly     bool
	hasEvidence  bool
}

// doneMsg says how an action went; the root shows it in the status line until
// the next key, an error until the next action, and has the screen load anew. The
// screen gets it, too.
type doneMsg struct {
	result
	err error
}

// reloadMsg has the root load the screen anew: at once, or as soon as the load in
// flight has come back. An answer to what is not asked any more is the screen's to
// drop.
type reloadMsg struct{}

func reload() tea.Msg { return reloadMsg{} }

// copyMsg is text for the clipboard of the operator's terminal.
type copyMsg string

func copyText(s string) tea.Cmd { return func() tea.Msg { return copyMsg(s) } }
