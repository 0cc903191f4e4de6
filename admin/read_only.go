package admin

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// ReadOnly returns an API that passes reads to s and refuses every change, including
// dry runs, with errkind.ErrRefused.
func ReadOnly(s APIReader) API { return readOnly{s} }

// readOnly holds only the reads, so it cannot forward a write, and a new write does not
// compile without its refusal.
type readOnly struct{ APIReader }

func refuseWrite(what string) error {
	return fmt.Errorf("%w: read-only access may not %s", errkind.ErrRefused, what)
}

func (r readOnly) Status(ctx context.Context) (Status, error) {
	s, err := r.APIReader.Status(ctx)
	s.ReadOnly = err == nil
	return s, err
}

func (r readOnly) Overview(ctx context.Context) (Overview, error) {
	o, err := r.APIReader.Overview(ctx)
	o.ReadOnly = err == nil
	return o, err
}
