package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

// waitForMail calls list until it returns messages. It returns none, and no error, once
// timeout has passed, unless that is 0. It warns whenever a problem begins that delays mail.
func waitForMail(ctx context.Context, e cmdutil.Streams, h *host.Host, timeout time.Duration, list func() ([]host.Message, error)) (msgs []host.Message, err error) {
	waitCtx := ctx
	if timeout > 0 {
		var cancel func()
		waitCtx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	var warned []string
	err = h.WaitForMail(waitCtx, func() (done bool, err error) {
		if msgs, err = list(); err != nil || len(msgs) > 0 {
			return true, err
		}
		problems, err := deliveryProblems(ctx, h)
		for _, problem := range problems {
			if !slices.Contains(warned, problem) {
				fmt.Fprintln(e.Err, "warning: "+problem)
			}
		}
		warned = problems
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

func deliveryProblems(ctx context.Context, h *host.Host) ([]string, error) {
	s, err := h.DaemonStatus(ctx)
	if err != nil {
		return nil, err
	}
	if !s.Runs {
		return []string{"the daemon is not running, so no mail arrives from other hosts: run agentmbx daemon"}, nil
	}
	return slices.DeleteFunc([]string{s.Version, s.Relay}, func(problem string) bool { return problem == "" }), nil
}
