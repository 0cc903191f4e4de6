package cmdutil

import (
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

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
