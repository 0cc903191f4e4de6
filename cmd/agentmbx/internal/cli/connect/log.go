package connect

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/input"
)

// LogOps are the kinds of entry in the relay log.
var LogOps = []string{"backup", "backup-download", "backup-prune", "backup-upload", "block", "clock-jump", "clock-settled", "config-reload", "deny", "discard",
	"dismiss-refused", "drill", "hold", "import", "maintenance", "rekey", "release", "resolve-delivery", "resolve-evidence", "restore", "revoke",
	"rotate-epoch", "run-job", "sweep", "sweep-confirmed", "sweep-held", "test-channel", "unblock"}

// LogOp returns the kind of log entry that the value of --op selects.
func LogOp(ctx context.Context, svc admin.Service, op string) (string, error) {
	return cmdutil.Filter("--op", op, LogOps, func() (bool, error) {
		entries, err := svc.Log(ctx, admin.LogFilter{Op: input.Trim(op), Limit: 1})
		return len(entries) > 0 && entries[0].Op == op, cmdutil.AdminError(err)
	})
}
