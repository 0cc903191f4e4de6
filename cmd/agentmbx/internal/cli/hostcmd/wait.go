package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/host"
)

// waitFlags are a flag that makes a command wait for mail, and --timeout.
type waitFlags struct {
	on          bool
	timeoutText string
	timeout     time.Duration
}

func bindWait(cmd *cobra.Command, name, usage string) *waitFlags {
	w := &waitFlags{}
	cmd.Flags().BoolVar(&w.on, name, false, usage)
	cmdutil.Word.FlagVar(cmd, &w.timeoutText, "timeout", "", "with --"+name+", give up after this `duration`, such as 30s (default no limit)")
	requireWith(cmd, "timeout", name, &w.on)
	cmdutil.Check(cmd, func([]string) (err error) {
		if cmd.Flags().Changed("timeout") {
			w.timeout, err = cmdutil.Duration("--timeout", w.timeoutText, false)
		}
		return err
	})
	return w
}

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
	if !w.on {
		return nil
	}
	began := time.Now()
	var shown []string
	return &host.Wait{Timeout: w.timeout, Idle: func(s host.DaemonStatus) error {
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
				fmt.Fprintln(e.Err, cmdutil.Printable(line))
			}
		}
		shown = lines
		return nil
	}}
}

// explain replaces the error of an interrupted wait, or of one in which no mail arrived.
func (w *waitFlags) explain(err error, nothingArrived string) error {
	switch {
	case !w.on:
		return err
	case errors.Is(err, context.Canceled):
		return errors.New("interrupted while waiting for mail")
	case errors.Is(err, host.ErrNoMail):
		return errkind.With(errkind.KindTimeout, fmt.Errorf("%s within %s", nothingArrived, w.timeoutText))
	}
	return err
}
