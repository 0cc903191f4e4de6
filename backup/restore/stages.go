package restore

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// runJob restores r.chosen. A dry run prepares and merges, and discards the result.
func (r *restorer) runJob(ctx context.Context, bucket bucketReader) (Receipt, error) {
	if r.Serving != nil && !r.DryRun {
		return Receipt{}, fmt.Errorf("%w: a store must be closed before it is replaced", backup.ErrRefused)
	}
	j, err := r.newJob(bucket)
	if err != nil {
		return Receipt{}, err
	}
	if r.DryRun {
		return j.runToEnd(ctx, j.prepare, j.merge)
	}
	return j.runToEnd(ctx, j.prepare, j.merge, j.swap)
}

// prepareJob runs the first stage beside r.Serving. The caller must then close that store at once
// and call finish, or else call discard.
func (r *restorer) prepareJob(ctx context.Context, bucket bucketReader) (prepared *preparedJob, err error) {
	if r.Serving == nil {
		return nil, errors.New("a restore can be prepared only beside an open store")
	}
	j, err := r.newJob(bucket)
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
	return &preparedJob{job: j}, nil
}

// preparedJob is a restore that waits for the store to be closed.
type preparedJob struct {
	job *job // nil once it has ended
}

// finish merges and swaps, and returns what runJob would. The caller holds lock, and must not
// call [Sweep] first, which would discard the prepared copy.
func (p *preparedJob) finish(ctx context.Context, lock *sqlite.Lock) (Receipt, error) {
	j := p.job
	if j == nil {
		return Receipt{}, fmt.Errorf("%w: this restore has already ended", backup.ErrRefused)
	}
	p.job, j.Lock = nil, lock
	return j.runToEnd(ctx, j.resume, j.merge, j.swap)
}

// discard removes the prepared copy. After finish, it does nothing.
func (p *preparedJob) discard() error {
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
