package outboxtest

import (
	"context"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// Producers lets the suite write events and manage sessions.
type Producers interface {
	// Put behaves like [evidence.Producer.Put].
	Put(ctx context.Context, events []evidence.Event) (written int, err error)
	// Begin creates a live session and returns its fence. Renew moves the session to a new
	// version, or returns f if sessions have only one. End deletes the session.
	Begin(ctx context.Context, org uuid.UUID) (evidence.Fence, error)
	Renew(ctx context.Context, org uuid.UUID, f evidence.Fence) (evidence.Fence, error)
	End(ctx context.Context, org uuid.UUID, f evidence.Fence) error
}

// TouchProducers implements Producers for an outbox whose sessions are managed with Touch and Tombstone.
type TouchProducers struct{ evidence.Producer }

// Begin starts a session by recording its first version with Touch.
func (p TouchProducers) Begin(ctx context.Context, org uuid.UUID) (evidence.Fence, error) {
	f := evidence.Fence{Resource: evidence.Session, ID: uuid.NewString(), Version: 1}
	return f, p.Touch(ctx, org, f.ID, f.Version)
}

// Renew records the session's next version with Touch.
func (p TouchProducers) Renew(ctx context.Context, org uuid.UUID, f evidence.Fence) (evidence.Fence, error) {
	f.Version++
	return f, p.Touch(ctx, org, f.ID, f.Version)
}

// End tombstones the session.
func (p TouchProducers) End(ctx context.Context, org uuid.UUID, f evidence.Fence) error {
	return p.Tombstone(ctx, org, f.ID)
}
