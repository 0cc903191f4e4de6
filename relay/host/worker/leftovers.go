package worker

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host"
)

// stopLeftovers stops the processes that are still working on a task after their worker has died.
// It passes their session to stop. The caller holds the task's lock.
func (w *Worker) stopLeftovers(lock lockFile, id string, stop func(session) error) error {
	s, err := w.findLeftovers(lock, id)
	if s != 0 {
		err = stop(s)
	}
	if err != nil {
		return err
	}
	return ignoreMissing(os.Remove(lockName{commandLocks, w.Mailbox, id}.pathIn(w.Home)))
}

// findLeftovers returns the session of a task's earlier command, or 0 if nothing is left of it.
func (w *Worker) findLeftovers(lock lockFile, id string) (session, error) {
	s, errRecord := recordedSession(w.Home, w.Mailbox, id)
	if s != 0 {
		return s, nil
	}
	s, err := readSession(lock) // version 0.11.0 records nothing else
	if err != nil || s == 0 {
		return 0, errors.Join(errRecord, err)
	}
	if runs, err := s.runsTask(id); !runs {
		return 0, errors.Join(errRecord, err)
	}
	return s, nil
}

// stopUnlessFinished leaves alone the background processes of a command that has exited, if its task
// is acked and was not stopped. Its worker would have done the same.
func (w *Worker) stopUnlessFinished(ctx context.Context, s session, id string) error {
	exited, err := w.hasCommandExited(s, id)
	if err != nil {
		return err
	}
	if !exited {
		return s.stop()
	}
	finished := false
	err = w.Open(ctx, func(a host.Agent) error {
		m, err := a.Read(ctx, id)
		if err != nil {
			return err
		}
		stopRequests, err := a.StopRequests(ctx, id)
		finished = m.State == host.StateAcked && stopRequests == 0
		return err
	})
	switch {
	case errors.Is(err, host.ErrNoMessage): // it was acked and pruned
		return nil
	case err != nil || finished:
		return err
	}
	return s.stop()
}

// hasCommandExited reports whether the command that leads s has ended by itself.
func (w *Worker) hasCommandExited(s session, id string) (bool, error) {
	processes, err := s.processes()
	if err != nil || slices.ContainsFunc(processes, func(p process) bool { return p.pid == int(s) }) {
		return false, err
	}
	if !commandDiesWithWorker {
		return true, nil
	}
	r, ok, err := readRecord(w.Home, w.Mailbox, id)
	return ok && r.Session == s && r.Ended != 0, err
}

// cleanUpLocks removes the lock files that the mailbox's dead workers have left, and stops their commands.
// After an error, it keeps the files that another attempt needs.
func (w *Worker) cleanUpLocks(ctx context.Context) error {
	// A record has no task's lock if version 0.11.0 has removed that. Records need the standbys' files, so those come later.
	for _, kind := range []string{taskLocks, commandLocks, standbyLocks, workerLocks} {
		names, err := listLocks(w.Home, kind)
		errs := []error{err}
		for _, name := range names {
			if name.mailbox == w.Mailbox {
				errs = append(errs, w.cleanUpLock(ctx, name))
			}
		}
		if err := errors.Join(errs...); err != nil {
			return err
		}
	}
	return nil
}

func (w *Worker) cleanUpLock(ctx context.Context, name lockName) error {
	if name.kind == commandLocks {
		name.kind = taskLocks
	}
	lock, err := tryLock(name.pathIn(w.Home))
	if errors.Is(err, errLocked) {
		return nil
	}
	if err != nil {
		return err
	}
	if name.kind == taskLocks {
		err = w.stopLeftovers(lock, name.id, func(s session) error { return w.stopUnlessFinished(ctx, s, name.id) })
	}
	if err != nil {
		return errors.Join(err, lock.Close())
	}
	return lock.release()
}
