package service

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// Stats implements [admin.API].
func (l *Local) Stats(ctx context.Context, f admin.StatsFilter) (relay.StatsReport, error) {
	if f.Since.IsZero() {
		f.Since = l.now().Add(-cmp.Or(clampedSeconds(f.LastSeconds), 24*time.Hour))
	}
	report, err := l.o.Relay.Stats(ctx, f.Since, clampedSeconds(f.StepSeconds))
	return report, translateError(err)
}

// clampedSeconds converts n without overflowing.
func clampedSeconds(n int64) time.Duration {
	return time.Duration(max(-1<<32, min(n, 1<<32))) * time.Second
}
