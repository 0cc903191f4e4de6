// Package servicetest has a running relay's process for tests of the admin service.
package servicetest

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
)

// Process is a [service.Process] whose results a test sets.
type Process struct {
	Has           service.Parts
	OnSetup       func() admin.Setup
	OnDiagnostics func() (admin.Diagnostics, error)
	OnCertificate func() (problem string, invalid bool)
	OnReload      func(dryRun bool) (applied, needRestart []string, err error)
	OnPlanRestore func(context.Context, string, admin.RestoreAction, func(string, int64, int64)) (service.RestorePlan, error)
	OnJobEnded    func(jobs.Run)
	Retention     *int64 // in days
	Marks         []string
}

// ProcessOf returns the process of o, and gives it one if it has none.
func ProcessOf(o *service.Options) *Process {
	if o.Process == nil {
		o.Process = &Process{
			OnSetup:       func() admin.Setup { return admin.Setup{} },
			OnDiagnostics: func() (admin.Diagnostics, error) { return admin.Diagnostics{}, nil },
			OnCertificate: func() (string, bool) { return "", false },
			OnReload:      func(bool) (_, _ []string, _ error) { return nil, nil, nil },
			OnJobEnded:    func(jobs.Run) {},
			Retention:     new(relay.DefaultLimits().RetentionDays),
		}
	}
	return o.Process.(*Process)
}

func (p *Process) Parts() service.Parts                        { return p.Has }
func (p *Process) Setup() admin.Setup                          { return p.OnSetup() }
func (p *Process) Diagnostics() (admin.Diagnostics, error)     { return p.OnDiagnostics() }
func (p *Process) AmbiguousAges() string                       { return "" }
func (p *Process) CertificateProblem() (string, bool)          { return p.OnCertificate() }
func (p *Process) BackupSettings() map[string]string           { return nil }
func (p *Process) AgreedSettings() map[string]string           { return nil }
func (p *Process) Monitors() []string                          { return p.Marks }
func (p *Process) Reload(dryRun bool) (_, _ []string, _ error) { return p.OnReload(dryRun) }
func (p *Process) PlanRetention() (int64, error)               { return *p.Retention, nil }
func (p *Process) JobEnded(run jobs.Run)                       { p.OnJobEnded(run) }

func (p *Process) PlanRestore(ctx context.Context, id string, a admin.RestoreAction, progress func(string, int64, int64)) (service.RestorePlan, error) {
	return p.OnPlanRestore(ctx, id, a, progress)
}
