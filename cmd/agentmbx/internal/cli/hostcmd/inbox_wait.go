package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host"
)

// inboxCheckInterval is how often inbox --wait queries host.db, which other processes write.
const inboxCheckInterval = 100 * time.Millisecond

// waitForMail calls list until it returns messages. It returns none, and no error, once
// timeout has passed, unless that is 0. It warns whenever it finds that the daemon is not running.
func waitForMail(ctx context.Context, e cmdutil.Streams, h *host.Host, timeout time.Duration, list func() ([]host.Message, error)) (msgs []host.Message, err error) {
	started, warned := time.Now(), false
	hasTimeLeft := func() bool { return timeout == 0 || time.Since(started) < timeout }
	for err == nil && len(msgs) == 0 && hasTimeLeft() {
		var runs bool
		if runs, _, err = h.DaemonRuns(ctx); err != nil {
			break
		}
		if !runs && !warned {
			fmt.Fprintln(e.Err, "warning: the daemon is not running, so no mail arrives from other hosts: run agentmbx daemon")
		}
		warned = !runs
		if err = backoff.Sleep(ctx, inboxCheckInterval); err == nil {
			msgs, err = list()
		}
	}
	if ctx.Err() != nil {
		return nil, errors.New("interrupted while waiting for mail")
	}
	return msgs, err
}
