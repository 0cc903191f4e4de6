package wake

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
)

// The flags of F_NOTIFY, from linux/fcntl.h.
const (
	dnDelete    = 0x8
	dnAttrib    = 0x20
	dnMultishot = 0x80000000
)

// clockTick is longer than the steps of a file's time, which are up to 10 ms.
const clockTick = 20 * time.Millisecond

// WatchWithSIGIO is like Watch, but has the kernel send SIGIO to this process. Such a watch ends at
// once, whereas closing inotify takes about 10 ms. If the system refuses it, the watcher uses inotify.
func (s Signal) WatchWithSIGIO(home string, log *slog.Logger) *Watcher {
	return s.watch(home, log, func(w *Watcher) error {
		err := w.forwardSIGIO()
		if err == nil {
			return nil
		}
		log.Debug("cannot watch the home with F_NOTIFY", "err", err)
		return w.forwardEvents()
	})
}

// keepSIGIO keeps the signal enabled after the last watcher has stopped. Disabling it would wait
// for another thread, just when a command has its mail and is about to exit.
var keepSIGIO = sync.OnceFunc(func() { signal.Notify(make(chan os.Signal, 1), unix.SIGIO) })

func (w *Watcher) forwardSIGIO() error {
	keepSIGIO()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGIO)
	defer signal.Stop(signals)
	home, err := os.Open(filepath.Dir(w.path))
	if err != nil {
		return err
	}
	defer home.Close()
	if _, _, errno := unix.Syscall(unix.SYS_FCNTL, home.Fd(), unix.F_NOTIFY, dnAttrib|dnDelete|dnMultishot); errno != 0 {
		return errno
	}
	// SIGIO does not say which file has changed. Without this comparison, a process would wake itself
	// whenever it sent the other signal.
	var handled time.Time
	for {
		now := time.Now()
		sent, err := w.lastSent()
		if err != nil {
			return err
		}
		if !sent.Equal(handled) {
			w.fire()
		}
		if now.Sub(sent).Abs() > clockTick { // until then, another signal could leave the same time
			handled = sent
		}
		select {
		case <-w.stop:
			return nil
		case <-signals:
		}
	}
}

// lastSent returns the time of the signal's file, which it creates if necessary.
func (w *Watcher) lastSent() (time.Time, error) {
	info, err := os.Lstat(w.path)
	if errors.Is(err, fs.ErrNotExist) {
		if err = homefile.Touch(w.path); err == nil {
			info, err = os.Lstat(w.path)
		}
	}
	if err != nil {
		return time.Time{}, err
	}
	if !info.Mode().IsRegular() {
		return time.Time{}, errors.New("not a regular file")
	}
	return info.ModTime(), nil
}
