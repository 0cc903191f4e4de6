package service

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Diagnostics implements [admin.API]. It does not use the store, which may be what hangs.
func (l *Local) Diagnostics(_ context.Context, a admin.Action) (admin.Diagnostics, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.Diagnostics{}, err
	}
	if l.o.Process == nil {
		return admin.Diagnostics{}, fmt.Errorf("%w: no relay is running here", errkind.ErrNotFound)
	}
	l.log.Info("diagnostics requested", "actor", a.Actor)
	return l.o.Process.Diagnostics()
}
