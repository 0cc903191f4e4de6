package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

// waitForMail calls list until it returns messages. It returns none, and no error, once
// timeout has passed, unless that is 0. It warns whenever it finds that the daemon is not running.
func waitForMail(ctx context.Context, e cmdutil.Streams, h *host.Host, timeout time.Duration, list func() ([]host.Message, error)) (msgs []host.Message, err error) {
	waitCtx := ctx
	if timeout > 0 {
		var cancel func()
		waitCtx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	warned := false
	err = h.WaitForMail(waitCtx, func() (done bool, err error) {
		if msgs, err = list(); err != nil || len(msgs) > 0 {
			return true, err
		}
		runs, _, err := h.DaemonRuns(ctx)
		if err == nil && !runs && !warned {
			fmt.Fprintln(e.Err, "warning: the daemon is not running, so no mail arrives from other hosts: run agentmbx daemon")
		}
		warned = !runs
		return false, err
	})
	if errors.Is(err, context.DeadlineExceeded) { // mail may have arrived without a wake-up
		msgs, err = list()
	}
	if ctx.Err() != nil {
		return nil, errors.New("interrupted while waiting for mail")
	}
	return msgs, err
}
