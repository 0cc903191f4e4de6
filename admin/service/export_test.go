package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin/health"
)

// CheckHealth runs one check of l's monitor, after any that RunJobs has in progress.
func CheckHealth(ctx context.Context, l *Local) { l.monitor.Check(ctx) }

// ReportHealth passes the outcome of an operation to l's monitor, as a loop of RunJobs does.
func ReportHealth(l *Local, kind *health.Kind, err error) { l.monitor.Report(kind, "", err) }
