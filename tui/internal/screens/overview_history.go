package screens

import (
	"context"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// overviewHistory is the part of the overview that changes slowly.
type overviewHistory struct {
	lastHour   relay.StatsReport
	statsErr   error
	backupRuns []jobs.Run // newest first
	runsErr    error
}

const (
	backupMarks   = 7                // how many runs of the backup job the overview shows
	historyMaxAge = 15 * time.Second // the charts have a bar for each minute
)

// historyCache keeps the overview's history between timed refreshes.
type historyCache struct {
	mu      sync.Mutex
	history overviewHistory
	readAt  time.Time
	backup  backupProgress
}

// backupProgress changes when a run of the backup job starts or ends.
type backupProgress struct{ running, last int64 }

func backupProgressOf(st admin.Status) (p backupProgress) {
	job := st.Job(admin.JobBackup)
	if job != nil && job.Running != nil {
		p.running = job.Running.ID
	}
	if job != nil && job.Last != nil {
		p.last = job.Last.ID
	}
	return p
}

func (c *historyCache) load(ctx context.Context, e kit.Env, st admin.Status) overviewHistory {
	c.mu.Lock()
	defer c.mu.Unlock()
	backup := backupProgressOf(st)
	if e.IsTimedRefresh && e.Now.Sub(c.readAt) < historyMaxAge && backup == c.backup {
		return c.history
	}
	var h overviewHistory
	h.lastHour, h.statsErr = e.Service.Stats(ctx, admin.StatsFilter{LastSeconds: int64(time.Hour.Seconds()), StepSeconds: 60})
	h.backupRuns, h.runsErr = e.Service.Runs(ctx, admin.RunFilter{Job: admin.JobBackup, Limit: backupMarks})
	c.history, c.readAt, c.backup = h, e.Now, backup
	return h
}
