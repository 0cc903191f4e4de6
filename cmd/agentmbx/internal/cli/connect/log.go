package connect

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/input"
)

// LogOps are the kinds of entry in the relay log.
var LogOps = []string{
	"account-purged", "acknowledge", "approve", "authority", "backup", "backup-download", "backup-prune", "backup-upload", "block", "block-account",
	"clock-jump", "clock-settled", "condition-begin", "condition-end", "config-reload", "crash", "deny", "discard", "dismiss-refused",
	"drill", "forget", "hold", "import", "invite-create", "invite-revoke", "invite-use", "maintenance", "merge", "move", "purge-account", "rebuild-evidence",
	"reject", "rekey", "release", "resolve-delivery", "resolve-evidence", "restore", "revoke", "rotate", "rotate-epoch", "run-job", "set-quota",
	"start", "stop", "sweep", "sweep-confirmed", "sweep-held", "test-channel", "unblock", "unblock-account", "unset-quota",
}

// LogOp returns the kind of log entry that the value of --op selects.
func LogOp(ctx context.Context, svc admin.Service, op string) (string, error) {
	return cmdutil.Filter("--op", op, LogOps, func() (bool, error) {
		entries, err := svc.Log(ctx, admin.LogFilter{Op: input.Trim(op), Limit: 1})
		return len(entries) > 0 && entries[0].Op == op, cmdutil.AdminError(err)
	})
}

// LogFlags are the flags that select entries of the relay log.
type LogFlags struct {
	admin.LogFilter
	Follow       bool
	since, until string
}

// BindLog adds --op, --since, --until and --follow to a command.
func BindLog(cmd *cobra.Command) *LogFlags {
	f := &LogFlags{}
	cmd.Flags().StringVar(&f.Op, "op", "", "only entries of this `kind`, such as backup, hold or revoke")
	cmd.Flags().StringVar(&f.since, "since", "", "only entries from this `time` on: an age such as 12h, or 2027-01-05 22:00 (UTC)")
	cmd.Flags().StringVar(&f.until, "until", "", "only entries before this `time`")
	cmd.Flags().BoolVarP(&f.Follow, "follow", "f", false, "print new entries until interrupted")
	cmd.MarkFlagsMutuallyExclusive("follow", "until")
	return f
}

// Parse sets Since and Until from their flags.
func (f *LogFlags) Parse(now time.Time) (err error) {
	if f.Since, err = cmdutil.PastTimeOrDay("--since", f.since, now); err != nil {
		return err
	}
	if f.Until, err = cmdutil.PastTimeOrDay("--until", f.until, now); err != nil {
		return err
	}
	if !f.Until.IsZero() && !f.Since.Before(f.Until) {
		return cmdutil.Usage(fmt.Errorf("--since (%s) must be earlier than --until (%s)", cmdutil.TimeOrDash(f.Since), cmdutil.TimeOrDash(f.Until)))
	}
	return nil
}
