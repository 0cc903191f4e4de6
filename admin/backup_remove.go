package admin

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup"
)

// RemoveBackupsAction selects backups in the backup folder by their file names.
type RemoveBackupsAction struct {
	Action
	Names  []string `json:"names"`
	DryRun bool     `json:"dry_run,omitempty"`
}

// RemoveBackups implements [APIWriter].
func (l *Local) RemoveBackups(ctx context.Context, a RemoveBackupsAction) ([]backup.Decision, error) {
	if err := a.validate(reasonOptional); err != nil {
		return nil, err
	}
	if len(a.Names) == 0 {
		return nil, fmt.Errorf("%w: name the backups to remove", ErrBadRequest)
	}
	return l.backups.RemoveNamed(ctx, a.Names, a.DryRun, a.Actor, a.Reason)
}

// Reclaimer returns the means by which [Options.PlanRestore] drops local copies of backups for actor.
func (l *Local) Reclaimer(actor string) *backup.Reclaimer { return l.backups.Reclaimer(actor) }
