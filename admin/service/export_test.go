package service

import "context"

// CheckHealth runs one check of l's monitor, after any that RunJobs has in progress.
func CheckHealth(ctx context.Context, l *Local) { l.monitor.Check(ctx) }
