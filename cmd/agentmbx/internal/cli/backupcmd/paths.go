package backupcmd

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// VerifyFile has svc verify a backup, or verifies it in this process if svc cannot read
// the caller's file. Only then does it call settings.
func VerifyFile(ctx context.Context, e cmdutil.Streams, settings func() (config.Settings, error), svc admin.Service, a admin.VerifyArgs, asJSON bool) error {
	if ok, err := connect.CanRead(ctx, svc, a.File); err != nil {
		return err
	} else if ok {
		return verifyViaService(ctx, e, svc, a, asJSON)
	}
	s, err := settings()
	if err != nil {
		return err
	}
	return runVerify(ctx, e, s, a.File, a.Identity, asJSON)
}

// DrillFile is like VerifyFile, but runs a drill.
func DrillFile(ctx context.Context, e cmdutil.Streams, settings func() (config.Settings, error), svc admin.Service, a admin.DrillArgs, asJSON bool) error {
	if ok, err := connect.CanRead(ctx, svc, a.File); err != nil {
		return err
	} else if ok {
		return drillViaService(ctx, e, svc, a, asJSON)
	}
	s, err := settings()
	if err != nil {
		return err
	}
	return drillWithoutStore(ctx, e, s, a, asJSON)
}
