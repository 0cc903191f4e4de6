package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
)

// Forget implements [admin.API].
func (l *Local) Forget(ctx context.Context, a admin.ForgetAction) (r admin.HostsResult, err error) {
	if err := a.Validate(reasonRequired); err != nil {
		return r, err
	}
	outcomes, err := l.o.Relay.ForgetHosts(ctx, a.Keys, a.NotSeenSince, a.ForRelay(a.DryRun))
	r.DryRun = a.DryRun
	r.Add(outcomes...)
	return r, translateError(err)
}
