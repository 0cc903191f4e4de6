package load

import (
	"context"
	"net/http"

	"github.com/agentmbx/agentmbx/relay/client"
)

const FirstRetryDelay = firstRetryDelay

// RunThrough is Run with every request sent through rt.
func RunThrough(ctx context.Context, c Config, rt http.RoundTripper) (Report, error) {
	r, err := newRun(ctx, c)
	if err != nil {
		return Report{}, err
	}
	if r.client, err = client.New(r.URL, client.Options{Timeout: r.Timeout, Transport: rt}); err != nil {
		return Report{}, err
	}
	return r.runPhases(ctx)
}
