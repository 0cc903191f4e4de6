package admin

import "context"

// CheckHealth runs one check of l's monitor. It must not be called while RunJobs runs.
func CheckHealth(ctx context.Context, l *Local) { l.monitor.Check(ctx) }
