// Package systemd reports the start of a service with Type=notify, as sd_notify(3) describes.
// Its functions do nothing unless NOTIFY_SOCKET is set.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	// While a start is extended, systemd's deadline moves to extendBy from now, every extendEvery.
	extendEvery = 10 * time.Second
	extendBy    = time.Minute
	// maxExtension ends a start that hangs. It must exceed the longest restore or migration.
	maxExtension = 6 * time.Hour
)

// sendTimeout is a variable so that tests can raise it.
var sendTimeout = 5 * time.Second

// Ready ends the start, so that "systemctl start" returns.
func Ready(log *slog.Logger) {
	if err := send("READY=1\nSTATUS="); err != nil {
		log.Warn("cannot notify systemd, so the start may time out", "err", err)
	}
}

// Status sets the line that "systemctl status" shows. Any local user can read it.
func Status(log *slog.Logger, text string) {
	if err := send("STATUS=" + strings.ReplaceAll(text, "\n", " ")); err != nil {
		log.Debug("cannot report the status to systemd", "err", err)
	}
}

// ExtendStart keeps the start from timing out until stop is called, for at most six hours.
// stop may be called more than once.
func ExtendStart(log *slog.Logger) (stop func()) {
	if socket() == "" {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(context.Background(), maxExtension)
	var extending sync.WaitGroup
	extending.Go(func() { extendUntilDone(ctx, log) })
	return func() {
		cancel()
		extending.Wait()
	}
}

func extendUntilDone(ctx context.Context, log *slog.Logger) {
	for {
		if err := send(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", extendBy.Microseconds())); err != nil {
			log.Warn("cannot ask systemd for more time to start", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(extendEvery):
		}
	}
}

func socket() string { return os.Getenv("NOTIFY_SOCKET") }

func send(message string) error {
	if socket() == "" {
		return nil
	}
	conn, err := net.Dial("unixgram", socket())
	if err != nil {
		return err
	}
	if err = conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err == nil {
		_, err = conn.Write([]byte(message))
	}
	return errors.Join(err, conn.Close())
}
