package service

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// RemoveBackups implements [APIWriter].
func (l *Local) RemoveBackups(ctx context.Context, a admin.RemoveBackupsAction) ([]backup.Decision, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return nil, err
	}
	if len(a.Names) == 0 {
		return nil, fmt.Errorf("%w: name the backups to remove", errkind.ErrBadRequest)
	}
	return l.backups.RemoveNamed(ctx, a.Names, a.DryRun, a.Actor, a.Reason)
}

// Reclaimer returns the means by which [Process.PlanRestore] drops local copies of backups for actor.
func (l *Local) Reclaimer(actor string) *backup.Reclaimer { return l.backups.Reclaimer(actor) }
