package worker

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// A session is a command and all the processes that it has started, except those that have made
// themselves daemons. Its value is the command's process ID.
type session int

// process is a process that has not exited.
type process struct{ pid, group int }

// signal sends a signal to each process group of the session, and reports whether it has any processes.
func (s session) signal(sig syscall.Signal) (found bool, err error) {
	processes, errList := s.processes()
	groups := []int{int(s)} // most commands have no other, so this one must not depend on the list
	for _, p := range processes {
		groups = append(groups, p.group)
	}
	slices.Sort(groups)
	signalled := false
	for _, group := range slices.Compact(groups) {
		if errKill := syscall.Kill(-group, sig); !errors.Is(errKill, syscall.ESRCH) {
			signalled, err = true, errors.Join(err, errKill)
		}
	}
	if errList != nil {
		return signalled, errors.Join(errList, err)
	}
	if len(processes) == 0 { // macOS refuses a signal to a group of zombies
		return false, nil
	}
	return true, err
}

// stop sends SIGTERM, waits until no process is left, and sends SIGKILL after stopDelay.
func (s session) stop() error {
	const pollInterval = 50 * time.Millisecond
	found, errTerm := s.signal(syscall.SIGTERM)
	if !found {
		return errTerm
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopDelay)
	defer cancel()
	for backoff.Sleep(ctx, pollInterval) == nil {
		if found, err := s.signal(syscall.SIGCONT); !found { // a suspended process cannot handle SIGTERM
			return errors.Join(errTerm, err)
		}
	}
	_, err := s.signal(syscall.SIGKILL)
	return errors.Join(errTerm, err)
}

// runsTask reports whether the session still has a process of a task's command. After the last
// one has exited, the system may give the session's ID to any other program.
func (s session) runsTask(id string) (bool, error) {
	processes, err := s.processes()
	return slices.ContainsFunc(processes, func(p process) bool { return p.hasVariable(envTaskID + "=" + id) }), err
}
