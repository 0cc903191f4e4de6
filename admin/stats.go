package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

// StatsFilter selects the period and resolution of a report, which ends now.
type StatsFilter struct {
	Since time.Time `json:"since,omitzero"`
	// LastSeconds sets the start by the relay's clock if Since is zero; 0 means 24 hours.
	LastSeconds int64 `json:"last_seconds,omitempty"`
	// StepSeconds is the length of a bucket; 0 selects one that suits the period.
	StepSeconds int64 `json:"step_seconds,omitempty"`
}

// Stats implements [API].
func (l *Local) Stats(ctx context.Context, f StatsFilter) (relay.StatsReport, error) {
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
