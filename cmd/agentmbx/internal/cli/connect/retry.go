package connect

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// maxRetries lets the delays of [AwaitRetry] add up to about 16 seconds.
const maxRetries = 6

// maxMisses is how many requests in a row may reach other replicas than the one that has a run.
const maxMisses = 50

// AskRunner makes a request about a run or its backup. Only one replica knows a run that is not in
// the store, so the request is then repeated until a load balancer has sent it there.
func AskRunner(ctx context.Context, svc admin.API, run jobs.Run, request func() error) error {
	err := request()
	mayBeElsewhere := run.ID < 0 && isRemote(svc)
	for misses := 1; mayBeElsewhere && admin.Kind(err) == "NOT_FOUND" && misses < maxMisses; misses++ {
		if err := backoff.Sleep(ctx, PollInterval); err != nil {
			return err
		}
		err = request()
	}
	return err
}

func isRemote(svc admin.API) bool {
	c, isClient := svc.(*api.Client)
	return isClient && !c.OverSocket()
}

// AwaitRetry reports whether to repeat a read that has failed that many times in a row, and
// waits first if so. That is for a remote relay, whose proxy may drop any request or end a long one.
func AwaitRetry(ctx context.Context, svc admin.API, err error, failures int) bool {
	mayPass := admin.Kind(err) == "" || errors.Is(err, store.ErrUnavailable)
	if !isRemote(svc) || !mayPass || failures > maxRetries {
		return false
	}
	return backoff.Sleep(ctx, backoff.Double(250*time.Millisecond, 8*time.Second, failures-1)) == nil
}
