package tui

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	tea "github.com/charmbracelet/bubbletea"
	"github.com/charmbracelet/x/exp/teatest"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestProgram runs the real Bubble Tea loop with concurrent keys, resizes, responses and
// disconnections.
func TestProgram(t *testing.T) {
	t.Parallel()
	f := newFullService(hostile...)
	tm := teatest.NewTestModel(t, newApp(Options{Service: f, Actor: "cli:test", Where: "/data", Gone: isDisconnected, Refresh: MinRefresh, Colour: true}), teatest.WithInitialTermSize(120, 40))
	shows := func(text string) {
		t.Helper()
		teatest.WaitFor(t, tm.Output(), func(b []byte) bool { return bytes.Contains(b, []byte(text)) }, teatest.WithDuration(testkit.Timeout))
	}
	shows("Longest queues")
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range 300 {
			tm.Send(tea.WindowSizeMsg{Width: 1 + i*7%200, Height: 1 + i*11%70})
		}
	}()
	for i := range 150 {
		tm.Send(keyNamed([]string{"tab", "j", "enter", "esc", "?", "?", "r"}[i%7]))
		if i%50 == 10 {
			f.fail(errDisconnected)
		} else if i%50 == 30 {
			f.fail(nil)
		}
	}
	<-done
	// Bubble Tea redraws only changed lines, and old output is still buffered. Discard that
	// output and force a full redraw with a resize.
	drawsWhole := func(text string) {
		t.Helper()
		if _, err := io.Copy(io.Discard, tm.Output()); err != nil {
			t.Fatal(err)
		}
		teatest.WaitFor(t, tm.Output(), func(b []byte) bool {
			if bytes.Contains(b, []byte(text)) {
				return true
			}
			tm.Send(tea.WindowSizeMsg{Width: 100, Height: 30})
			return false
		}, teatest.WithDuration(testkit.Timeout))
	}
	tm.Send(keyNamed("esc"))
	tm.Send(keyNamed("1"))
	f.fail(errDisconnected)
	drawsWhole("disconnected since")
	f.fail(nil)
	drawsWhole("[1")
	tm.Send(tea.WindowSizeMsg{Width: 100, Height: 30}) // drawsWhole may not have needed one
	tm.Send(tea.KeyMsg{Type: tea.KeyCtrlC})
	final := tm.FinalModel(t, teatest.WithFinalTimeout(testkit.Timeout)).(app)
	assertFits(t, "at the end", final.View(), 100, 30)
}

// Run returns ErrLost if input ends or output fails, and nil after ctrl+c or cancellation.
func TestRunEnds(t *testing.T) {
	t.Parallel()
	o := Options{Service: newEmptyService(), Actor: "cli:test", Out: io.Discard}
	o.In = strings.NewReader("")
	if err := Run(t.Context(), o); !errors.Is(err, ErrLost) {
		t.Errorf("the input ended: got %v; want %v", err, ErrLost)
	}
	// A pending read on a pipe cannot be cancelled, so each run needs a new pipe.
	input := func() *io.PipeWriter {
		r, w := io.Pipe()
		t.Cleanup(func() { _ = w.Close() })
		o.In = r
		return w
	}
	input()
	ctx, end := context.WithCancel(t.Context())
	end()
	if err := Run(ctx, o); err != nil {
		t.Errorf("the context ended: got %v; want nil", err)
	}
	w := input()
	go func() { _, _ = w.Write([]byte("\x03")) }()
	if err := Run(t.Context(), o); err != nil {
		t.Errorf("ctrl+c: got %v; want nil", err)
	}
	input()
	o.Out = brokenWriter{}
	if err := Run(t.Context(), o); !errors.Is(err, ErrLost) {
		t.Errorf("the output is broken: got %v; want %v", err, ErrLost)
	}
}

// Line wrapping is off while the TUI runs and is restored afterwards.
func TestRunTurnsWrapOff(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	r, w := io.Pipe()
	defer w.Close()
	go func() { _, _ = w.Write([]byte("\x03")) }()
	testkit.NoError(t, Run(t.Context(), Options{Service: newEmptyService(), Actor: "cli:test", In: r, Out: &out}))
	if got := out.String(); !strings.HasPrefix(got, "\x1b[?7l") || !strings.HasSuffix(got, "\x1b[?7h") {
		t.Errorf("got %q; want autowrap off at first and on at last", got)
	}
}

// Ctrl+c exits even if the terminal accepts no output and other keys were typed first.
func TestRunExitsOnStalledTerminal(t *testing.T) {
	t.Parallel()
	for _, typed := range []string{"\x03", "jjjjjjjjjj"} {
		r, w := io.Pipe()
		defer w.Close()
		go func() {
			_, _ = w.Write([]byte(typed))
			for range 20 {
				_, _ = w.Write([]byte("j"))
			}
			_, _ = w.Write([]byte("\x03"))
		}()
		stuck := &blockedWriter{until: make(chan struct{})}
		defer close(stuck.until)
		ended := make(chan error, 1)
		go func() {
			ended <- Run(t.Context(), Options{Service: newEmptyService(), Actor: "cli:test", In: r, Out: stuck})
		}()
		if err := testkit.Receive(t, "Run to return", ended); err != nil {
			t.Errorf("%q: got %v; want nil", typed, err)
		}
	}
}

// blockedWriter blocks every write until its channel is closed.
type blockedWriter struct{ until chan struct{} }

func (w *blockedWriter) Write([]byte) (int, error) {
	<-w.until
	return 0, io.ErrClosedPipe
}

type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }
