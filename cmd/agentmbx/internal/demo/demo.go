// Package demo implements "agentmbx demo".
package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Limits of `demo --messages`. Fewer messages cannot show every failure, and more take over
// a minute.
const (
	demoMin     = 14
	demoMax     = 2000
	demoDefault = 200
)

// demoTimeout ends a demo that hangs.
const demoTimeout = 3 * time.Minute

type demoOptions struct {
	messages int
	keep     bool
	json     bool
}

func New(e cmdutil.Streams) *cobra.Command {
	var o demoOptions
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a local relay and two hosts through crashes and a restore",
		Long: `Run a relay and two hosts on this machine, in a temporary folder and on loopback
only. The demo sends mail both ways, kills the relay and a host while mail is in
flight, rotates a host's keys, takes a backup, deletes the store and restores it.
It then counts lost and duplicated messages.

It takes about half a minute, does not touch any host set up on this machine, and
leaves nothing behind. The exit code is 5 if a message was lost, duplicated or not
confirmed, and 1 if the demo could not finish.`,
		Example: `  agentmbx demo
  agentmbx demo --messages 1000 --keep
  agentmbx demo --json`,
	}
	cmd.Flags().IntVar(&o.messages, "messages", demoDefault, fmt.Sprintf("number of messages to send, %d to %d", demoMin, demoMax))
	cmd.Flags().BoolVar(&o.keep, "keep", false, "keep the temporary folder and print its path")
	cmd.Flags().BoolVar(&o.json, "json", false, "print only the results, as JSON")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.messages < demoMin || o.messages > demoMax {
			return errkind.Usage(fmt.Errorf("--messages is %d: must be from %d to %d", o.messages, demoMin, demoMax))
		}
		return runDemo(cmd.Context(), e, o)
	}
	return cmd
}

// demo holds the state of one run, with a relay and two hosts.
type demo struct {
	cmdutil.Streams
	demoOptions
	exe           string // this program, run as the relay and the daemons
	dir           string
	began         time.Time
	relay         *demoRelay
	home          *demoHost
	work          *demoHost
	sent          []testMessage // messages that Send accepted
	result        Result
	progressShown bool                    // a progress line is on the terminal
	cancel        context.CancelCauseFunc // stops the demo if its output fails
}

type demoStep struct {
	title string
	run   func(d *demo, ctx context.Context) error
}

var demoSteps = []demoStep{
	{"A relay starts.", (*demo).startRelay},
	{"Two hosts, home and work, share only the relay. They pair with a link.", (*demo).pairHosts},
	{"The hosts exchange mail.", (*demo).exchangeMail},
	{"Both hosts send mail while the relay and a host are killed.", (*demo).injectFailures},
	{"home rotates its keys.", (*demo).rotateKeys},
	{"The operator backs up the running relay.", (*demo).takeBackup},
	{"The relay's store is lost. The backup is restored.", (*demo).loseStore},
	{"The results, read from both hosts' databases.", (*demo).countResults},
}

func runDemo(ctx context.Context, e cmdutil.Streams, o demoOptions) (err error) {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	// If the reader goes away, as with `| head`, get a write error instead of being killed,
	// so that the folder and its keys are still removed.
	signal.Ignore(syscall.SIGPIPE)
	// The children survive SIGHUP, so the demo stops them when its terminal closes.
	if !signal.Ignored(syscall.SIGHUP) {
		var stop func()
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	dir, err := makeDemoDir(os.TempDir(), safefile.Free)
	if err != nil {
		return err
	}
	d := &demo{Streams: e, demoOptions: o, exe: exe, dir: dir, began: time.Now()}
	defer func() { err = errors.Join(err, d.cleanUp()) }()
	if err := d.runSteps(ctx); err != nil {
		return err
	}
	return d.printResult()
}

func (d *demo) runSteps(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, demoTimeout)
	defer stop()
	ctx, d.cancel = context.WithCancelCause(ctx)
	defer d.cancel(nil)
	d.printLine("A relay and two hosts run as separate processes in %s.", d.dir)
	d.printLine("Nothing outside this folder is used; everything stays on this machine.")
	for i, s := range demoSteps {
		d.printLine("\n%d. %s", i+1, s.title)
		err := s.run(d, ctx)
		if outErr := (*outputError)(nil); errors.As(context.Cause(ctx), &outErr) {
			return outErr
		}
		if err != nil {
			switch {
			case errors.Is(ctx.Err(), context.Canceled):
				return errors.New("interrupted: nothing is left running")
			case errors.Is(ctx.Err(), context.DeadlineExceeded):
				err = fmt.Errorf("timed out after %s: the machine may be busy; try fewer --messages", demoTimeout)
			}
			return fmt.Errorf("demo step %d: %w", i+1, err)
		}
	}
	return nil
}

// cleanUp stops the demo's processes and, without --keep, removes its folder.
func (d *demo) cleanUp() (err error) {
	d.clearProgress()
	if d.relay != nil {
		d.relay.proc.kill()
		// If the store's path is long, its socket is outside d.dir. Listen removes a stale one.
		if l, listenErr := api.Listen(d.relay.dir); listenErr == nil {
			err = l.Close()
		}
	}
	for _, s := range []*demoHost{d.home, d.work} {
		if s != nil {
			err = errors.Join(err, s.close())
		}
	}
	if d.keep {
		d.printLine("\nKept in %s: the relay's store, both hosts' folders and three logs.\nRead the mail with: agentmbx inbox --all --home %s", d.dir, input.ShellQuote(filepath.Join(d.dir, "work")))
		if d.json {
			fmt.Fprintln(d.Err, "kept in", d.dir) // a failed run prints no JSON to name the folder
		}
		return err
	}
	return errors.Join(err, os.RemoveAll(d.dir))
}

// printResult prints the result. It returns an error if a message was lost, duplicated or
// not confirmed.
func (d *demo) printResult() error {
	d.clearProgress()
	d.result.Seconds = float64(time.Since(d.began).Milliseconds()) / 1000
	if d.keep {
		d.result.Folder = d.dir
	}
	if d.json {
		if err := json.NewEncoder(d.Out).Encode(d.result); err != nil {
			return err
		}
	} else if _, err := io.WriteString(d.Out, d.result.String()); err != nil {
		return err
	}
	return d.result.checkDelivery()
}

// printLine prints a line of narration, except with --json.
func (d *demo) printLine(format string, args ...any) {
	if d.json {
		return
	}
	d.clearProgress()
	if _, err := fmt.Fprintf(d.Out, format+"\n", args...); err != nil && d.cancel != nil {
		d.cancel(&outputError{err})
	}
}

// outputError is the cause of cancellation when the demo cannot write its output.
type outputError struct{ err error }

func (e *outputError) Error() string {
	return "print the demo's output: " + e.err.Error() + "; nothing is left running"
}
func (e *outputError) Unwrap() error { return e.err }

// printDetail prints narration indented under its step.
func (d *demo) printDetail(format string, args ...any) {
	d.printLine("   %s", strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\n   "))
}

// showProgress shows a progress line if stderr is a terminal. Without --json, stdout must
// be one too.
func (d *demo) showProgress(format string, args ...any) {
	textIsRedirected := !d.json && !cmdutil.IsTerminal(d.Out)
	if textIsRedirected || !cmdutil.IsTerminal(d.Err) {
		return
	}
	fmt.Fprintf(d.Err, "\r   %-60s", fmt.Sprintf(format, args...))
	d.progressShown = true
}

func (d *demo) clearProgress() {
	if d.progressShown {
		fmt.Fprintf(d.Err, "\r%63s\r", "")
		d.progressShown = false
	}
}

// requiredSpace is the free disk space needed for two hosts, a store, their logs and the
// relay's reserve.
const requiredSpace = 200 << 20

// makeDemoDir creates a private folder in tmp and checks its free space, which free returns
// in bytes.
func makeDemoDir(tmp string, free func(dir string) (int64, error)) (string, error) {
	dir, err := os.MkdirTemp(tmp, "agentmbx-demo-") // mode 0700
	if err != nil {
		if cause, ok := errors.AsType[*fs.PathError](err); ok {
			err = cause.Err
		}
		return "", fmt.Errorf("cannot create a folder in %s (%w): set TMPDIR to a writable folder with %d MB free", tmp, err, requiredSpace>>20)
	}
	if n, err := free(dir); err == nil && n < requiredSpace {
		err = fmt.Errorf("%s has %d MB free, but the demo needs %d MB: free some space, or set TMPDIR to another folder", tmp, n>>20, requiredSpace>>20)
		return "", errors.Join(err, os.Remove(dir))
	}
	return dir, nil
}
