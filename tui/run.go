package tui

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	tea "github.com/charmbracelet/bubbletea"
	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
	_ "github.com/agentmbx/agentmbx/tui/noquery"
)

// ErrLost reports that the terminal was closed, for example because an SSH connection ended.
var ErrLost = errors.New("the terminal was closed")

// Terminal reads the terminal's capabilities from the environment. Colour is on if NO_COLOR
// is empty, and ASCII is used unless the locale is UTF-8.
func Terminal(getenv func(string) string) (colour, ascii bool) {
	locale := strings.ToLower(cmp.Or(getenv("LC_ALL"), getenv("LC_CTYPE"), getenv("LANG")))
	return getenv("NO_COLOR") == "", !strings.Contains(locale, "utf-8") && !strings.Contains(locale, "utf8")
}

// IsTerminal reports whether v is an *os.File connected to a terminal.
func IsTerminal(v any) bool {
	f, ok := v.(*os.File)
	return ok && term.IsTerminal(f.Fd())
}

const (
	// fps is the maximum number of redraws per second.
	fps = 30
	// shutdownTimeout limits the wait for Bubble Tea to exit, so that a stalled terminal
	// cannot keep the process alive.
	shutdownTimeout = time.Second
	// Line wrapping is turned off because a terminal may draw a line wider than it was
	// measured. Wrapping that line would scroll the screen.
	noWrap, restoreWrap = "\x1b[?7l", "\x1b[?7h"
)

// Run displays the TUI until the operator quits or ctx is done, and then returns nil. It
// returns ErrLost on SIGHUP, or as soon as reading or writing the terminal fails.
func Run(ctx context.Context, o Options) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	lost := func() { end(ErrLost) }
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	defer signal.Stop(hup)
	go func() {
		select {
		case <-hup:
			lost()
		case <-ctx.Done():
		}
	}()

	conn := &terminalConn{onLost: lost, onInterrupt: func() { end(nil) }}
	in, out := conn.wrapInput(o.In), conn.wrapOutput(o.Out)
	conn.in = in
	o.copyToClipboard = func(s string) {
		_, _ = out.Write([]byte("\x1b]52;c;" + base64.StdEncoding.EncodeToString([]byte(s)) + "\a")) // terminalConn reports write errors
	}
	p := tea.NewProgram(newApp(o), tea.WithContext(ctx), tea.WithInput(in), tea.WithOutput(out),
		tea.WithAltScreen(), tea.WithoutSignalHandler(), tea.WithFPS(fps), tea.WithFilter(withDefaultSize))
	_, err := fault.Isolate(ctx, nil, func(context.Context) (tea.Model, error) {
		_, _ = out.Write([]byte(noWrap)) // terminalConn reports write errors
		model, err := p.Run()
		_, _ = out.Write([]byte(restoreWrap))
		return model, err
	}).Wait(ctx, shutdownTimeout)
	switch {
	case errors.Is(context.Cause(ctx), ErrLost):
		return ErrLost
	case ctx.Err() != nil:
		return nil
	}
	return err
}

// withDefaultSize replaces a size of zero, which serial lines and some container shells report,
// with COLUMNS and LINES or else 80×24. It is a filter because the renderer needs the size too.
func withDefaultSize(_ tea.Model, msg tea.Msg) tea.Msg {
	size, ok := msg.(tea.WindowSizeMsg)
	if !ok {
		return msg
	}
	const maxCells = 1000
	orElse := func(reported int, variable string, usual int) int {
		set, _ := strconv.Atoi(os.Getenv(variable)) // 0 if it is not a number
		return cmp.Or(reported, max(0, min(set, maxCells)), usual)
	}
	return tea.WindowSizeMsg{Width: orElse(size.Width, "COLUMNS", widget.UsualWidth), Height: orElse(size.Height, "LINES", 24)}
}

// onceLines is the most lines that Once draws for a screen.
const onceLines = 64

// Once draws the first view of every numbered tab as plain text, w columns wide.
func Once(ctx context.Context, o Options, w int) (_ string, err error) {
	o.Colour = false
	m := newApp(o)
	m.w, m.h, m.hasStatus = max(w, minWidth), onceLines+frameLines, true
	var b strings.Builder
	fmt.Fprintf(&b, "agentmbx relay · %s · %s\n\n", widget.Sanitise(kit.Join(" · ", o.Context, o.Where)), display.Time(m.now))
	if m.status, err = m.service.Status(ctx); err != nil {
		return b.String(), err
	}
	e := m.env()
	e.Role = kit.Snapshot
	for i, t := range m.tabs {
		s, err := kit.LoadNow(ctx, e, t.Screen)
		if err != nil {
			return b.String(), fmt.Errorf("%s: %w", t.Title(), err)
		}
		fmt.Fprintf(&b, "== %d %s ==\n", i+1, t.Title())
		lines := kit.Map(strings.Split(clipView(s.View(e), m.w, onceLines), "\n"), func(line string) string { return strings.TrimRight(line, " ") })
		b.WriteString(strings.TrimRight(strings.Join(lines, "\n"), "\n") + "\n\n")
	}
	return m.encodeForTerminal(strings.TrimRight(b.String(), "\n") + "\n"), nil
}
