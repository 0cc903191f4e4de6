package backupjobs

import (
	"context"
	"strings"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup/drill"
)

// DrillUpload is like [Manager.DrillFile], but shows label in place of a.File, which is temporary.
func (m *Manager) DrillUpload(ctx context.Context, t *jobs.Task, a DrillArgs, label string) (Outcome, error) {
	a.label = label
	return m.DrillFile(ctx, t, a)
}

// relabel replaces the temporary path of an upload in its receipt.
func (a DrillArgs) relabel(r *drill.Receipt) {
	if a.label == "" {
		return
	}
	r.File = a.label
	for i, c := range r.Checks {
		r.Checks[i].Text = strings.ReplaceAll(c.Text, a.File, a.label)
	}
}
