// Package wake lets one process wake others by changing the time of an empty file in the home.
// That needs neither network access nor free disk space. A wake-up is only a hint and can be
// lost, so a process that waits must also poll slowly.
package wake

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
)

// Signal is the name of a file in the home.
type Signal string

// The signals.
const (
	Daemon Signal = "daemon.wake" // another process has changed the home
	Mail   Signal = "mail.wake"   // a mailbox has new mail
)

// fallbackInterval is how often a Watcher fires if the system cannot watch the file.
const fallbackInterval = 250 * time.Millisecond

// Create creates the file of s, unless it exists. A watcher does so too, in the background.
func (s Signal) Create(home string) error { return homefile.Touch(filepath.Join(home, string(s))) }

// Send wakes every process that watches s.
func (s Signal) Send(home string) error {
	err := unix.Lutimes(filepath.Join(home, string(s)), nil)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the first watcher creates the file
		return fmt.Errorf("touch %s: %w", s, err)
	}
	return nil
}

// Watcher receives a signal.
type Watcher struct {
	// C has a value if the signal may have been sent since the last receive.
	C chan struct{}

	path          string
	log           *slog.Logger
	stop, stopped chan struct{}
}

// Watch starts to watch s. If the file cannot be watched, for example because the user has run
// out of inotify instances, it logs that and polls instead.
func (s Signal) Watch(home string, log *slog.Logger) *Watcher {
	return s.watch(home, log, (*Watcher).forwardEvents)
}

func (s Signal) watch(home string, log *slog.Logger, forward func(*Watcher) error) *Watcher {
	w := &Watcher{C: make(chan struct{}, 1), path: filepath.Join(home, string(s)), log: log, stop: make(chan struct{}), stopped: make(chan struct{})}
	go func() {
		defer close(w.stopped)
		if err := forward(w); err != nil {
			w.log.Warn("cannot watch the home for changes, so mail is slower", "file", w.path, "err", err)
			w.poll()
		}
	}()
	return w
}

// Close stops the watcher.
func (w *Watcher) Close() {
	close(w.stop)
	<-w.stopped
}

func (w *Watcher) fire() {
	select {
	case w.C <- struct{}{}:
	default:
	}
}

// forwardEvents watches only the file. On macOS, a watch of the folder would open and close
// host.db, which drops SQLite's locks.
func (w *Watcher) forwardEvents() (err error) {
	events, err := fsnotify.NewWatcher()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, events.Close()) }()
	for {
		if len(events.WatchList()) == 0 { // at first, and after the file was removed
			if err := homefile.Touch(w.path); err != nil {
				return err
			}
			if err := events.Add(w.path); err != nil {
				return err
			}
		}
		w.fire() // also covers the signals from before the watch
		select {
		case <-w.stop:
			return nil
		case <-events.Events:
		case err := <-events.Errors:
			if !errors.Is(err, fsnotify.ErrEventOverflow) {
				return err
			}
		}
	}
}

func (w *Watcher) poll() {
	tick := time.NewTicker(fallbackInterval)
	defer tick.Stop()
	for {
		select {
		case <-w.stop:
			return
		case <-tick.C:
			w.fire()
		}
	}
}
