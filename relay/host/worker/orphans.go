package worker

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// A reaper collects the orphans that the system gives to a container's first process. They would
// otherwise stay zombies, until no process could start. It leaves the commands to exec.Cmd.Wait,
// which needs their exit status.
type reaper struct {
	mu       sync.Mutex
	commands []*exec.Cmd // between startCommand and awaitCommand
}

// startCommand starts cmd. If that succeeds, the caller must call awaitCommand.
func (r *reaper) startCommand(cmd *exec.Cmd) error {
	r.mu.Lock() // the command may exit before it is listed
	defer r.mu.Unlock()
	if err := cmd.Start(); err != nil {
		return err
	}
	r.commands = append(r.commands, cmd)
	return nil
}

func (r *reaper) awaitCommand(cmd *exec.Cmd) error {
	err := cmd.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.commands = slices.DeleteFunc(r.commands, func(other *exec.Cmd) bool { return other == cmd })
	return err
}

// start collects orphans until stop is called, if this is the first process.
func (r *reaper) start(log *slog.Logger) (stop func()) {
	if os.Getpid() != 1 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	exited := make(chan os.Signal, 1)
	signal.Notify(exited, syscall.SIGCHLD)
	var reaping sync.WaitGroup
	reaping.Go(func() {
		for ctx.Err() == nil {
			if err := r.collectAll(ctx); err != nil {
				log.Warn("cannot collect a process that has exited", "err", err)
			}
			select {
			case <-exited:
			case <-ctx.Done():
			}
		}
	})
	return func() {
		signal.Stop(exited)
		cancel()
		reaping.Wait()
	}
}

// collectAll returns once no child is a zombie, or ctx has ended.
func (r *reaper) collectAll(ctx context.Context) error {
	const pollInterval = 10 * time.Millisecond
	for ctx.Err() == nil {
		found, isCommand, err := r.collectOne()
		if !found || err != nil {
			return err
		}
		// The system reports one zombie at a time, so a command hides the others until its task has collected it.
		if isCommand && backoff.Sleep(ctx, pollInterval) != nil {
			break
		}
	}
	return nil
}

// collectOne finds a child that has exited, and collects it unless it is a command.
func (r *reaper) collectOne() (found, isCommand bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	pid, err := findExitedChild()
	if pid == 0 {
		return false, false, err
	}
	if slices.ContainsFunc(r.commands, func(cmd *exec.Cmd) bool { return cmd.Process.Pid == pid }) {
		return true, true, nil
	}
	_, err = syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
	return true, false, err
}
