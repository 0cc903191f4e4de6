package cmdutil

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// BindSince adds --since to a command. rows completes "only ... from this time on".
func BindSince(cmd *cobra.Command, rows string, since *time.Time) {
	BindPastTime(cmd, "since", "only "+rows+" from this `time` on: an age such as 12h, or YYYY-MM-DD HH:MM (UTC)", since)
	WarnOfFutureSince(cmd, since)
}

// WarnOfFutureSince adds a check that warns if --since, which an earlier check has parsed, is in the
// future. The usual cause is a local time east of UTC.
func WarnOfFutureSince(cmd *cobra.Command, since *time.Time) {
	Check(cmd, func([]string) error {
		if ahead := time.Until(*since); ahead >= time.Second {
			cmd.PrintErrf("warning: --since is %s, %s in the future: a time is in UTC unless it has an offset such as +02:00\n",
				display.Time(*since), display.Approx(ahead))
		}
		return nil
	})
}

// BindPeriod adds --since and --until to a command.
func BindPeriod(cmd *cobra.Command, rows string, since, until *time.Time) {
	BindSince(cmd, rows, since)
	BindPastTime(cmd, "until", "only "+rows+" before this `time`", until)
	Check(cmd, func([]string) error {
		if !until.IsZero() && !since.Before(*until) {
			return errkind.Usage(fmt.Errorf("--since (%s) must be earlier than --until (%s)", TimeOrDash(*since), TimeOrDash(*until)))
		}
		return nil
	})
}

// BindPastTime adds a flag that sets t as [PastTime] parses it.
func BindPastTime(cmd *cobra.Command, name, usage string, t *time.Time) {
	value := cmd.Flags().String(name, "", usage)
	Check(cmd, func([]string) (err error) {
		*t, err = PastTime("--"+name, *value, time.Now())
		return err
	})
}
