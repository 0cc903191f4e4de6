package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
)

// requestTick asks this Host's daemon to check for work. It does not block.
func (e *env) requestTick() {
	select {
	case e.tickRequests <- struct{}{}:
	default:
	}
}

// announceCommit wakes the processes that wait for what t has committed.
func (e *env) announceCommit(t *hostdb.Tx) {
	if t.Delivered {
		e.sendSignal(wake.Mail)
	}
	if !e.isDaemon.Load() { // a daemon's own commits would keep waking it
		e.sendSignal(wake.Daemon)
	}
}

func (e *env) sendSignal(s wake.Signal) {
	if err := s.Send(e.opts.Home); err != nil {
		e.log.Warn("cannot wake other processes, so mail is slower", "err", err)
	}
}

// mailPollInterval is how often waitForMail checks without a wake-up, which can be lost and
// which older programs do not send.
const mailPollInterval = time.Second

// waitForMail calls check at once, whenever any process has put mail in a mailbox, and
// otherwise once a second. It returns when check reports true or fails, or when ctx ends.
func (h *Host) waitForMail(ctx context.Context, check func() (done bool, err error)) error {
	watch := wake.Mail.Watch
	if h.opts.UseSIGIO {
		watch = wake.Mail.WatchWithSIGIO
	}
	watcher := watch(h.opts.Home, h.log)
	defer h.closing.Go(watcher.Close) // Linux takes several milliseconds to close inotify
	poll := time.NewTicker(timeouts.Of(mailPollInterval))
	defer poll.Stop()
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watcher.C:
		case <-poll.C:
		}
	}
}
