// Package cli assembles the command tree and runs a command line. Its subpackages
// hold one command group each: they parse arguments, call a service and print.
package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/tui"
)

// Main runs one command line and returns the exit code of the process. It
// alone turns errors into exit codes (see exit.go) and prints them: one line
// on errw (see errorLine). Facts go to out, everything else to errw.
//
// An interrupt or SIGTERM cancels the command's context; a second one ends
// the process at once.
func Main(args []string, in io.Reader, out, errw io.Writer) int {
	ctx, stop := signalContext()
	defer stop()

	// net/http writes a word of its own to the standard logger when a server says
	// more than it was asked: text from outside, and nobody's line of log.
	log.SetOutput(io.Discard)

	root := newRoot(cmdutil.Streams{In: in, Out: out, Err: errw})
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) { // cobra keeps what is registered for good
		addCompletions(root)
	} else {
		rejectDetachedBool(root, args)
	}
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil {
		printError(errw, errorLine(cmd, err), errors.Is(err, tui.ErrLost))
	}
	return cmdutil.ExitCode(err)
}

// lostTerminalTimeout is how long a terminal that may be gone has to take a line.
const lostTerminalTimeout = 300 * time.Millisecond

// printError prints a line. One to a terminal that was lost may block for good.
func printError(w io.Writer, text string, lost bool) {
	if !lost {
		fmt.Fprintln(w, text)
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		fmt.Fprintln(w, text)
	}()
	select {
	case <-done:
	case <-time.After(lostTerminalTimeout):
	}
}

// errorLine is an error as its one line on stderr: for a program that asked a
// command of the desk for JSON, as JSON.
func errorLine(cmd *cobra.Command, err error) string {
	if wantsJSON(cmd) {
		doc, bad := json.Marshal(errorOutput{cmdutil.OneLine(err), cmdutil.ExitCode(err)})
		if bad == nil {
			return string(cmdutil.EscapeJSON(doc))
		}
	}
	return "agentmbx: " + cmdutil.Printable(cmdutil.OneLine(err))
}

// errorOutput is what a command of the desk prints on stderr when it fails, with
// --json and --json-lines.
type errorOutput struct {
	Error string `json:"error"`
	Code  int    `json:"code"` // the exit code
}

func wantsJSON(cmd *cobra.Command) bool {
	if cmd == nil || !strings.HasPrefix(cmd.CommandPath(), "agentmbx relay admin ") {
		return false
	}
	for _, name := range []string{"json", "json-lines"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Value.String() == "true" {
			return true
		}
	}
	return false
}

// signalContext returns a context that an interrupt or SIGTERM ends. A second one
// ends the process as if nobody listened, however soon it comes.
func signalContext() (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	stopped := make(chan struct{})
	go func() {
		select {
		case <-signals:
			cancel()
		case <-stopped:
			return
		}
		select {
		case s := <-signals:
			signal.Reset(s)
			if self, err := os.FindProcess(os.Getpid()); err != nil || self.Signal(s) != nil {
				os.Exit(cmdutil.CodeFailed)
			}
		case <-stopped:
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(stopped)
		cancel()
	}
}
