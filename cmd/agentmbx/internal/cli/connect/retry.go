package connect

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/store"
)

// maxRetries lets the delays of [AwaitRetry] add up to about 16 seconds.
const maxRetries = 6

// AwaitRetry reports whether to repeat a read that has failed that many times in a row, and
// waits first if so. That is for a remote relay, whose proxy may drop any request or end a long one.
func AwaitRetry(ctx context.Context, svc admin.API, err error, failures int) bool {
	c, isClient := svc.(*api.Client)
	isRemote := isClient && !c.OverSocket()
	mayPass := admin.Kind(err) == "" || errors.Is(err, store.ErrUnavailable)
	if !isRemote || !mayPass || failures > maxRetries {
		return false
	}
	return backoff.Sleep(ctx, backoff.Double(250*time.Millisecond, 8*time.Second, failures-1)) == nil
}
