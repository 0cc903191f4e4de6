package tui

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
)

func (f *fakeService) Jobs(context.Context) ([]jobs.State, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	return slices.Clone(f.jobs), err
}

func (f *fakeService) Runs(_ context.Context, q admin.RunFilter) ([]jobs.Run, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	list := filterSlice(f.runs, func(r jobs.Run) bool {
		return allows(q.Job, r.Job) && isBefore(r.ID, q.Before)
	})
	return slices.Clone(list[:min(q.Limit, len(list))]), err
}

// StartJob begins a run that stays unfinished until finishRun.
func (f *fakeService) StartJob(_ context.Context, q jobs.Request) (r jobs.Run, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err = errors.Join(err, f.startJobErr); err != nil {
		return r, err
	}
	f.nextID++
	r = jobs.Run{ID: 9000 + f.nextID, Job: q.Job, AskedBy: q.By, StartedAt: clock, Progress: &jobs.Progress{Stage: "copying", Done: 1, Total: 4}}
	f.runs = append([]jobs.Run{r}, f.runs...)
	f.calls = append(f.calls, fmt.Sprintf("start %s by %s confirm=%v args=%s", q.Job, q.By, q.Confirm, string(q.Args)))
	return r, nil
}

func (f *fakeService) finishRun(id int64, outcome, detail string, result any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.runs = slices.Clone(f.runs)
	for i := range f.runs {
		if r := &f.runs[i]; r.ID == id {
			r.Outcome, r.Detail, r.FinishedAt, r.Progress = outcome, detail, clock.Add(3*time.Second), nil
			r.Result, _ = json.Marshal(result)
		}
	}
}

func (f *fakeService) Run(_ context.Context, id int64) (r jobs.Run, err error) {
	err = f.beginCall()
	defer f.mu.Unlock()
	if err != nil {
		return r, err
	}
	for _, r := range f.runs {
		if r.ID == id {
			return r, nil
		}
	}
	return r, fmt.Errorf("%w: %d", jobs.ErrNoRun, id)
}

func (f *fakeService) Backups(context.Context) ([]backup.Entry, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	return slices.Clone(f.backups), err
}

func (f *fakeService) PruneBackups(_ context.Context, dryRun bool, a admin.Action) ([]backup.Decision, error) {
	err := f.beginCall()
	defer f.mu.Unlock()
	f.recordCall("prune", 0, a)
	return nil, err
}
