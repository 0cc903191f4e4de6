package restore

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/backup"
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
type Restorer struct{ checked backup.CheckCache }

// Preview prepares and merges, reports what would happen, and discards the result. It leaves the store unchanged.
func (r *Restorer) Preview(ctx context.Context, o Options) (Receipt, error) {
	j, err := newJob(o, &r.checked, true)
	if err != nil {
		return Receipt{}, err
	}
	return j.runToEnd(ctx, j.prepare, j.merge)
}

// Restore is like the function [Restore].
func (r *Restorer) Restore(ctx context.Context, o Options) (Receipt, error) {
	if o.Serving != nil {
		return Receipt{}, fmt.Errorf("%w: a store must be closed before it is replaced", backup.ErrRefused)
	}
	j, err := newJob(o, &r.checked, false)
	if err != nil {
		return Receipt{}, err
	}
	return j.runToEnd(ctx, j.prepare, j.merge, j.swap)
}

// Prepare runs the first stage beside o.Serving. The caller must then close that store at once
// and call Finish, or else call Discard.
func (r *Restorer) Prepare(ctx context.Context, o Options) (prepared *PreparedRestore, err error) {
	if o.Serving == nil {
		return nil, errors.New("a restore can be prepared only beside an open store")
	}
	j, err := newJob(o, &r.checked, false)
	if err != nil {
		return nil, err
	}
	defer func() {
		if prepared == nil {
			err = j.end(err)
		}
	}()
	if err := j.prepare(ctx); err != nil {
		return nil, err
	}
	if err := j.pause(); err != nil {
		return nil, err
	}
	return &PreparedRestore{SHA256: j.report.SHA256, job: j}, nil
}

// PreparedRestore is a restore that waits for the store to be closed.
type PreparedRestore struct {
	SHA256 string // of the backup

	job *job // nil once it has ended
}

// Finish merges and swaps, and returns what [Restore] would. The caller holds lock, and must not
// call [SweepRestore] first, which would discard the prepared copy.
func (p *PreparedRestore) Finish(ctx context.Context, lock *sqlite.Lock) (Receipt, error) {
	j := p.job
	if j == nil {
		return Receipt{}, fmt.Errorf("%w: this restore has already ended", backup.ErrRefused)
	}
	p.job, j.Lock = nil, lock
	return j.runToEnd(ctx, j.resume, j.merge, j.swap)
}

// Discard removes the prepared copy. After Finish, it does nothing.
func (p *PreparedRestore) Discard() error {
	j := p.job
	if j == nil {
		return nil
	}
	p.job = nil
	return j.end(nil)
}

// runToEnd runs stages until one fails, and ends the job.
func (j *job) runToEnd(ctx context.Context, stages ...func(context.Context) error) (_ Receipt, err error) {
	defer func() { err = j.end(err) }()
	for _, stage := range stages {
		if err := stage(ctx); err != nil {
			return j.receipt, err
		}
	}
	return j.receipt, nil
}
