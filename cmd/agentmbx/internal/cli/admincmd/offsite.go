package admincmd

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// actionFunc is the function of a command that changes the relay.
type actionFunc func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error)

// awaitingBucket wraps the function of a command that takes access away. The command then waits
// for its change to reach the bucket, and otherwise warns. Its exit code stays.
func awaitingBucket(e cmdutil.Streams, f *cmdutil.ActionFlags, run actionFunc) actionFunc {
	return func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		r, err := run(ctx, svc, args)
		failure := errors.Join(err, r.Err())
		if f.DryRun || changedNothing(failure) {
			return r, err
		}
		warning := admin.AwaitBucket(ctx, svc)
		if failure != nil && errors.Is(warning, admin.ErrBucketUnknown) { // the failure has the cause
			return r, err
		}
		if warning != nil {
			r.Warn(e, "offsite_warning", warning.Error())
		}
		return r, err
	}
}

// changedNothing reports whether err stopped a command before its first change.
func changedNothing(err error) bool {
	kind := errkind.Of(classify.Admin(err))
	return kind == errkind.ErrBadRequest || kind == errkind.ErrRefused || kind == errkind.ErrNotFound
}

// runsWithoutBucket reports whether svc is a running relay that is known to have no bucket. It
// gives up soon, because an action waits for it. That action reports any error.
func runsWithoutBucket(ctx context.Context, svc admin.API) bool {
	if !connect.Running(svc) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	status, err := svc.Status(ctx)
	return err == nil && status.Offsite == nil
}
