// Package cli assembles the command tree and runs a command line. Its subpackages
// hold one command group each: they parse arguments, call a service and print.
package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/suggest"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/tui"
)

// Main runs one command line and returns the process's exit code. Only Main converts errors
// to exit codes and prints them, as one line on errw. Results go to out, and everything
// else to errw.
//
// A program passes [cmdutil.SignalContext] as ctx.
func Main(ctx context.Context, args []string, in io.Reader, out, errw io.Writer) int {
	// net/http logs unsolicited responses to the standard logger. Keep that untrusted text
	// out of the output.
	log.SetOutput(io.Discard)

	e := cmdutil.Streams{In: cmdutil.Interruptible(ctx, in, errw), Out: out, Err: errw, Target: suggest.New(Tree)}
	root := newRoot(e, args...)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) { // only when completing, as cobra never frees registrations
		addCompletions(root)
	} else {
		args = attachValues(root, args)
	}
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil {
		cmdutil.PrintHeldOutput(cmp.Or(cmd, root))
		printError(errw, errorLine(e, err, wantsJSON(cmd, args, err)), errorTimeout(cmd, err))
	}
	return cmdutil.ExitCode(err)
}

// errorTimeout returns how long to wait for err to be printed, or 0 for no limit. The write
// may block for ever if the terminal was lost, or if a server's log is not being read.
func errorTimeout(cmd *cobra.Command, err error) time.Duration {
	switch {
	case errors.Is(err, tui.ErrLost):
		return 300 * time.Millisecond
	case cmd == nil:
		return 0
	case cmd.Name() == "serve", cmd.Name() == "daemon", cmd.Name() == "work":
		return 5 * time.Second
	}
	return 0
}

func printError(w io.Writer, text string, timeout time.Duration) {
	if timeout == 0 {
		fmt.Fprintln(w, text)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	write := func(context.Context) (int, error) { return fmt.Fprintln(w, text) }
	_, _ = fault.Isolate(ctx, nil, write).Wait(ctx, 0) // there is nowhere left to report a failure
}

// errorLine formats err as one line for stderr.
func errorLine(e cmdutil.Streams, err error, asJSON bool) string {
	text := e.Suggest(display.OneLine(err))
	if asJSON {
		doc, bad := json.Marshal(errorOutput{text, cmdutil.ExitCode(err)})
		if bad == nil {
			return string(cmdutil.EscapeJSON(doc))
		}
	}
	return "agentmbx: " + cmdutil.Printable(text)
}

// errorOutput is what a failed command prints on stderr with --json or --json-lines.
type errorOutput struct {
	Error string `json:"error"`
	Code  int    `json:"code"` // the exit code
}

// wantsJSON reports whether the command that failed with err was given --json or --json-lines.
func wantsJSON(cmd *cobra.Command, args []string, err error) bool {
	if cmd == nil {
		return false
	}
	parsedInPart := errors.As(err, new(flagError))
	for _, name := range []string{"json", "json-lines"} {
		f := cmd.Flags().Lookup(name)
		if f == nil {
			continue
		}
		inArgs := slices.Contains(args, "--"+name) || slices.Contains(args, "--"+name+"=true")
		notReached := parsedInPart && inArgs
		if f.Value.String() == "true" || notReached {
			return true
		}
	}
	return false
}
