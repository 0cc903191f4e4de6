package admincmd

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// finder returns a finder that reports on stderr when it follows a former name or key.
func finder(e cmdutil.Streams, svc admin.API) workflow.Finder {
	return workflow.Finder{Service: svc, Note: func(text string) { fmt.Fprintln(e.Err, cmdutil.Printable(text)) }}
}

// findKey resolves the host of a filter. A literal key need not be enrolled, and empty text
// yields the zero key.
func findKey(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (wire.PublicKey, error) {
	if text == "" {
		return wire.PublicKey{}, nil
	}
	f := finder(e, svc)
	f.AnyKey = true
	h, err := f.Find(ctx, text)
	return h.Key, err
}

// findHostToChange finds the host of an action.
func findHostToChange(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (admin.Enrolment, error) {
	f := finder(e, svc)
	f.Applicants = true
	return f.Find(ctx, text)
}

// findKeyToChange finds the host of an action that needs no enrolment.
func findKeyToChange(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (admin.Enrolment, error) {
	f := finder(e, svc)
	f.Applicants, f.AnyKey = true, true
	return f.Find(ctx, text)
}
