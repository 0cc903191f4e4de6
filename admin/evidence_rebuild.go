package admin

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
)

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

// rebuildLogEntry is the relay log entry of a rebuild.
type rebuildLogEntry struct {
	logHeader
	Replayed int64 `json:"replayed"`
}

// RebuildEvidence implements [API].
func (l *Local) RebuildEvidence(ctx context.Context, a RebuildAction) (RebuildResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return RebuildResult{}, err
	}
	if !l.o.Evidence {
		return RebuildResult{}, fmt.Errorf("%w: evidence is off: restart the relay with MBX_EVIDENCE=on first", ErrRefused)
	}
	now := l.now()
	n, err := embedded.Rebuild(ctx, l.o.Store, now, a.DryRun, func(tx store.Tx, replayed int64) error {
		if l.o.Projector != nil { // even with no events, a pass resumes watching the file
			if err := jobs.MarkDue(tx, JobEvidence, "a rebuild"); err != nil {
				return err
			}
		}
		return store.AppendLog(tx, now, "rebuild-evidence", rebuildLogEntry{newLogHeader("rebuild-evidence", now, a.Action), replayed})
	})
	if err != nil {
		return RebuildResult{}, err
	}
	return RebuildResult{n, a.DryRun}, nil
}
