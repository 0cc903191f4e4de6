package relaytest

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
)

// Pull reads a page as the server does, and waits as q asks.
func Pull(ctx context.Context, r *relay.Control, caller relay.Caller, q relay.PullQuery) (relay.Page, error) {
	return PullAndReport(ctx, r, caller, q, func() {})
}

// PullAndReport is like [Pull], and calls waiting before each wait.
func PullAndReport(ctx context.Context, r *relay.Control, caller relay.Caller, q relay.PullQuery, waiting func()) (relay.Page, error) {
	poll := r.StartPoll(caller, q)
	defer poll.Close()
	for {
		page, done, err := poll.Read(ctx, func(int64) bool { return true })
		if done {
			return page, err
		}
		waiting()
		if err := poll.Wait(ctx); err != nil {
			return relay.Page{}, err
		}
	}
}
