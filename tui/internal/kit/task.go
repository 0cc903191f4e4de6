package kit

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Task is the long work of a dialog. Unlike a screen, it is shared: the work reports its
// progress from the background, and the app draws that on each tick.
type Task struct {
	Name string // such as "restoring"; the header shows it while the write runs

	ctx      context.Context
	cancel   context.CancelFunc
	progress atomic.Pointer[jobs.Progress]
}

// NewTask returns a task for one dialog.
func NewTask(name string) *Task {
	t := &Task{Name: name}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Report records the progress of the work. total is 0 if it is unknown.
func (t *Task) Report(stage string, done, total int64) {
	t.progress.Store(&jobs.Progress{Stage: stage, Done: done, Total: total})
}

// Progress describes the last report.
func (t *Task) Progress() string { return ProgressText(t.progress.Load()) }

// Cancel ends the context of the dialog's Plan, even if that has returned. It does nothing for a nil task.
func (t *Task) Cancel() {
	if t != nil {
		t.cancel()
	}
}

// context returns the context for a dialog's work, which has the time limit if the task is nil.
func (t *Task) context(limit time.Duration) (context.Context, context.CancelFunc) {
	if t == nil {
		return context.WithTimeout(context.Background(), limit)
	}
	return t.ctx, func() {}
}

// ProgressText describes the progress of a task or a job's run, with a bar if the total is known.
func ProgressText(p *jobs.Progress) string {
	switch {
	case p == nil, p.Stage == "" && p.Total <= 0:
		return "running"
	case p.Total <= 0 && p.Done <= 0:
		return p.Stage
	case p.Total <= 0:
		return fmt.Sprintf("%s: %s", p.Stage, humanize.Comma(p.Done))
	}
	const cells = 20
	part := max(0, min(1, float64(p.Done)/float64(p.Total)))
	return fmt.Sprintf("%s %3.0f%% %s", widget.Gauge(part, cells), part*100, p.Stage)
}
