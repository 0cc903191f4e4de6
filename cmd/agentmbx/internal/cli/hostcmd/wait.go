package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// waitFlags are the flags that make a command wait, and --timeout.
type waitFlags struct {
	on          bool // wait for mail
	untilSent   bool // do the daemon's work if necessary, until the command's mail has left
	isJob       bool // the host is temporary, so nothing can be sent or received after the command
	timeoutText string
	timeout     time.Duration
}

func bindWait(cmd *cobra.Command, name, usage string) *waitFlags {
	w := &waitFlags{}
	cmd.Flags().BoolVar(&w.on, name, false, usage)
	w.bindTimeout(cmd, "--"+name)
	return w
}

// bindSendWaits is bindWait for a command that sends mail.
func bindSendWaits(cmd *cobra.Command) *waitFlags {
	w := &waitFlags{}
	cmd.Flags().BoolVar(&w.on, "wait-reply", false, "ask for a reply, wait for it and print it")
	cmd.Flags().BoolVar(&w.untilSent, "wait-sent", false, "wait until the relay or the recipient's host has the message; needs no daemon")
	w.bindTimeout(cmd, "--wait-reply or --wait-sent")
	return w
}

func (w *waitFlags) bindTimeout(cmd *cobra.Command, flags string) {
	cmdutil.Word.FlagVar(cmd, &w.timeoutText, "timeout", "", "with "+flags+", give up after this `duration`, such as 30s (default no limit)")
	cmdutil.Check(cmd, func([]string) (err error) {
		if !cmd.Flags().Changed("timeout") {
			return nil
		}
		if !w.waits() {
			return errkind.Usage(fmt.Errorf("--timeout requires %s: see %s -h", flags, cmd.CommandPath()))
		}
		w.timeout, err = cmdutil.Duration("--timeout", w.timeoutText, false)
		return err
	})
}

func (w *waitFlags) waits() bool { return w.on || w.untilSent || w.isJob }

// requireWith refuses flag unless the flag other, whose value is isOn, is set.
func requireWith(cmd *cobra.Command, flag, other string, isOn *bool) {
	cmdutil.Check(cmd, func([]string) error {
		if cmd.Flags().Changed(flag) && !*isOn {
			return errkind.Usage(fmt.Errorf("--%s requires --%s: see %s -h", flag, other, cmd.CommandPath()))
		}
		return nil
	})
}

// start returns nil if the command does not wait. The wait warns when a problem begins that delays
// mail. After a moment it also prints what it waits for, and again whenever that description changes.
func (w *waitFlags) start(e cmdutil.Streams, describe func() (string, error)) *host.Wait {
	if !w.waits() {
		return nil
	}
	began := time.Now()
	var shown []string
	return &host.Wait{Timeout: w.timeout, Sync: w.untilSent, Idle: func(s host.DaemonStatus) error {
		if w.untilSent && !s.Runs { // this command stands in for the daemon
			s = host.DaemonStatus{Runs: true, Relay: cmp.Or(s.Cloudflare, s.Account)}
		}
		var lines []string
		for _, problem := range s.MailProblems() {
			lines = append(lines, "warning: "+problem)
		}
		if time.Since(began) >= cmdutil.NoticeDelay {
			what, err := describe()
			if err != nil {
				return err
			}
			lines = append(lines, "waiting for "+what)
		}
		for _, line := range lines {
			if !slices.Contains(shown, line) {
				e.Advise(cmdutil.Printable(line))
			}
		}
		shown = lines
		return nil
	}}
}

// prepareJSON builds the JSON encoders of a message, which would otherwise delay the output after the wait.
func (w *waitFlags) prepareJSON(asJSON bool) error {
	if !w.on || !asJSON {
		return nil
	}
	return cmdutil.PrintJSON(io.Discard, inboxPage{Messages: make([]host.Message, 1)})
}

// explain replaces the error of an interrupted wait, or of one in which no mail arrived.
func (w *waitFlags) explain(err error, nothingArrived string) error {
	switch {
	case !w.waits():
		return err
	case errors.Is(err, context.Canceled):
		return errors.New("interrupted while waiting for mail")
	case errors.Is(err, host.ErrNoMail):
		return errkind.With(errkind.ErrTimeout, fmt.Errorf("%s within %s", nothingArrived, w.timeoutText))
	}
	return err
}
