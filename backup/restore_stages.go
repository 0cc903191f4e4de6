package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// A Restorer runs the three stages of a restore:
//
//   - prepare verifies the backup, copies it and checks the current store. A relay may be serving.
//   - merge adds the current store's changes to the copy.
//   - swap puts the copy in the store's place.
//
// It remembers its checks, so a restore after a preview verifies the backup again only if the file
// has changed. The zero value is ready to use. It is not safe for concurrent use.
type Restorer struct{ checked CheckCache }

// Preview prepares and merges, reports what would happen, and discards the result. It leaves the store unchanged.
func (r *Restorer) Preview(ctx context.Context, o RestoreOptions) (RestoreReceipt, error) {
	job, err := newRestoreJob(o, &r.checked, true)
	if err != nil {
		return RestoreReceipt{}, err
	}
	return job.runToEnd(ctx, job.prepare, job.merge)
}

// Restore is like the function [Restore].
func (r *Restorer) Restore(ctx context.Context, o RestoreOptions) (RestoreReceipt, error) {
	if o.Serving != nil {
		return RestoreReceipt{}, fmt.Errorf("%w: a store must be closed before it is replaced", ErrRefused)
	}
	job, err := newRestoreJob(o, &r.checked, false)
	if err != nil {
		return RestoreReceipt{}, err
	}
	return job.runToEnd(ctx, job.prepare, job.merge, job.swap)
}

// Prepare runs the first stage beside o.Serving. The caller must then close that store at once
// and call Finish, or else call Discard.
func (r *Restorer) Prepare(ctx context.Context, o RestoreOptions) (prepared *PreparedRestore, err error) {
	if o.Serving == nil {
		return nil, errors.New("a restore can be prepared only beside an open store")
	}
	job, err := newRestoreJob(o, &r.checked, false)
	if err != nil {
		return nil, err
	}
	defer func() {
		if prepared == nil {
			err = job.end(err)
		}
	}()
	if err := job.prepare(ctx); err != nil {
		return nil, err
	}
	if err := job.pause(); err != nil {
		return nil, err
	}
	return &PreparedRestore{SHA256: job.report.SHA256, job: job}, nil
}

// PreparedRestore is a restore that waits for the store to be closed.
type PreparedRestore struct {
	SHA256 string // of the backup

	job *restoreJob // nil once it has ended
}

// Finish merges and swaps, and returns what [Restore] would. The caller holds lock, and must not
// call [SweepRestore] first, which would discard the prepared copy.
func (p *PreparedRestore) Finish(ctx context.Context, lock *sqlite.Lock) (RestoreReceipt, error) {
	job := p.job
	if job == nil {
		return RestoreReceipt{}, fmt.Errorf("%w: this restore has already ended", ErrRefused)
	}
	p.job, job.Lock = nil, lock
	return job.runToEnd(ctx, job.resume, job.merge, job.swap)
}

// Discard removes the prepared copy. After Finish, it does nothing.
func (p *PreparedRestore) Discard() error {
	job := p.job
	if job == nil {
		return nil
	}
	p.job = nil
	return job.end(nil)
}

// runToEnd runs stages until one fails, and ends the job.
func (job *restoreJob) runToEnd(ctx context.Context, stages ...func(context.Context) error) (_ RestoreReceipt, err error) {
	defer func() { err = job.end(err) }()
	for _, stage := range stages {
		if err := stage(ctx); err != nil {
			return job.receipt, err
		}
	}
	return job.receipt, nil
}
