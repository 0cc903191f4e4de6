package cmdutil

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
)

// survivesKey is the context key of the flag that SurviveSignals sets.
type survivesKey struct{}

// SignalContext returns a context that is cancelled by an interrupt or SIGTERM. A second signal,
// however soon it follows, kills the process as if there were no handler, unless the command has
// called [SurviveSignals].
//
// The handler lasts until the process exits. Removing it would make every command wait for another thread.
func SignalContext() context.Context {
	var survives atomic.Bool
	ctx, cancel := context.WithCancel(context.WithValue(context.Background(), survivesKey{}, &survives))
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-signals
		cancel()
		s := <-signals
		if survives.Load() {
			return
		}
		signal.Reset(s)
		if self, err := os.FindProcess(os.Getpid()); err != nil || self.Signal(s) != nil {
			os.Exit(CodeFailed)
		}
	}()
	return ctx
}

// SurviveSignals is for a command that must clean up, and that limits the time for that itself.
// Further signals and a broken pipe no longer kill the process, and a hang-up cancels the context.
func SurviveSignals(parent context.Context) (ctx context.Context, stop func()) {
	if survives, ok := parent.Value(survivesKey{}).(*atomic.Bool); ok {
		survives.Store(true)
	}
	ctx, cancel := parent, context.CancelFunc(func() {})
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		ctx, cancel = signal.NotifyContext(parent, syscall.SIGHUP)
	}
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	return ctx, func() {
		signal.Stop(brokenPipe)
		cancel()
	}
}

// WarnOnHangup makes SIGHUP log msg instead of ending the process, until stop is called.
func WarnOnHangup(log *slog.Logger, msg string) (stop func()) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	var wg sync.WaitGroup
	wg.Go(func() {
		for range hangups {
			log.Warn(msg)
		}
	})
	return func() {
		signal.Stop(hangups)
		close(hangups)
		wg.Wait()
	}
}
