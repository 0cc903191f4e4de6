package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

// StatsReader is implemented by a Service that keeps a history of traffic and size.
type StatsReader interface {
	Stats(ctx context.Context, f StatsFilter) (relay.StatsReport, error)
}

// StatsFilter selects the period and resolution of a report, which ends now.
type StatsFilter struct {
	Since time.Time `json:"since,omitzero"` // zero means 24 hours ago
	// StepSeconds is the length of a bucket; 0 selects one that suits the period.
	StepSeconds int64 `json:"step_seconds,omitempty"`
}

// Stats implements StatsReader.
func (l *Local) Stats(ctx context.Context, f StatsFilter) (relay.StatsReport, error) {
	if f.Since.IsZero() {
		f.Since = l.now().Add(-24 * time.Hour)
	}
	// A step that would overflow is clamped to one that the relay refuses.
	step := time.Duration(max(-1, min(f.StepSeconds, 1<<30))) * time.Second
	report, err := l.o.Relay.Stats(ctx, f.Since, step)
	return report, requestError(err)
}
