package service

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// rebuildLogEntry is the relay log entry of a rebuild.
type rebuildLogEntry struct {
	logHeader
	Replayed int64 `json:"replayed"`
}

// RebuildEvidence implements [admin.API].
func (l *Local) RebuildEvidence(ctx context.Context, a admin.RebuildAction) (admin.RebuildResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.RebuildResult{}, err
	}
	if !l.o.Evidence {
		return admin.RebuildResult{}, fmt.Errorf("%w: evidence is off: restart the relay with MBX_EVIDENCE=on first", errkind.ErrRefused)
	}
	now := l.now()
	n, err := embedded.Rebuild(ctx, l.o.Store, now, a.DryRun, func(tx store.Tx, replayed int64) error {
		if l.parts.Projector != nil { // even with no events, a pass resumes watching the file
			if err := jobs.MarkDue(tx, admin.JobEvidence, "a rebuild"); err != nil {
				return err
			}
		}
		return store.AppendLog(tx, now, "rebuild-evidence", rebuildLogEntry{newLogHeader("rebuild-evidence", now, a.Action), replayed})
	})
	if err != nil {
		return admin.RebuildResult{}, err
	}
	return admin.RebuildResult{Replayed: n, DryRun: a.DryRun}, nil
}
