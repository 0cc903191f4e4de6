package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// EvidenceReader has the reads that concern evidence.
type EvidenceReader interface {
	// Evidence lists the events that cannot be projected, newest first.
	Evidence(ctx context.Context, p Paging) (Page[evidence.Row], error)
}

// EvidenceWriter has the writes that concern evidence.
type EvidenceWriter interface {
	// ResolveEvidence requeues or discards an event that cannot be projected.
	ResolveEvidence(ctx context.Context, a EvidenceAction) (EvidenceResult, error)
	// RebuildEvidence queues the delivered events that are still in the store for
	// projection again. Status then stops reporting the events that the sink has lost.
	RebuildEvidence(ctx context.Context, a RebuildAction) (RebuildResult, error)
}

// The values of EvidenceAction.As.
const (
	EvidenceRequeue = "requeue" // reset its attempts and try again
	EvidenceDiscard = "discard" // delete it
)

// EvidenceAction requeues or discards an event that cannot be projected.
type EvidenceAction struct {
	Action
	ID     int64  `json:"id"`
	As     string `json:"as"` // EvidenceRequeue or EvidenceDiscard, which requires a reason
	DryRun bool   `json:"dry_run,omitempty"`
}

// EvidenceResult holds the event as it was before the action.
type EvidenceResult struct {
	Event  evidence.Row `json:"event"`
	DryRun bool         `json:"dry_run,omitempty"`
}

// RebuildAction is the request of RebuildEvidence.
type RebuildAction struct {
	Action
	DryRun bool `json:"dry_run,omitempty"`
}

// RebuildResult is the result of RebuildEvidence.
type RebuildResult struct {
	Replayed int64 `json:"replayed"`
	DryRun   bool  `json:"dry_run,omitempty"`
}

func (readOnly) ResolveEvidence(context.Context, EvidenceAction) (EvidenceResult, error) {
	return EvidenceResult{}, refuseWrite("resolve evidence")
}

func (readOnly) RebuildEvidence(context.Context, RebuildAction) (RebuildResult, error) {
	return RebuildResult{}, refuseWrite("rebuild evidence")
}
