package wake

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

type watchFunc func(Signal, string, *slog.Logger) *Watcher

func forEachWatch(t *testing.T, test func(*testing.T, watchFunc)) {
	t.Run("default", func(t *testing.T) { test(t, Signal.Watch) })
	t.Run("SIGIO", func(t *testing.T) { test(t, Signal.WatchWithSIGIO) })
}

func TestSignalWakesEveryWatcher(t *testing.T) {
	forEachWatch(t, func(t *testing.T, watch watchFunc) {
		home := t.TempDir()
		testkit.NoError(t, Mail.Send(home)) // nothing watches yet
		var watchers []*Watcher
		for range 3 {
			w := watch(Mail, home, slog.New(slog.DiscardHandler))
			defer w.Close()
			testkit.Receive(t, "the start of the watch", w.C)
			watchers = append(watchers, w)
		}
		for range 3 {
			testkit.NoError(t, Mail.Send(home))
			for _, w := range watchers {
				testkit.Receive(t, "the signal", w.C)
			}
		}
	})
}

func TestWatchOutlivesItsFile(t *testing.T) {
	forEachWatch(t, func(t *testing.T, watch watchFunc) {
		home := t.TempDir()
		w := watch(Daemon, home, slog.New(slog.DiscardHandler))
		defer w.Close()
		testkit.Receive(t, "the start of the watch", w.C)
		testkit.NoError(t, os.Remove(w.path))
		testkit.WaitUntil(t, "the file is back", func() bool { return homefile.Check(w.path) == nil })
		for range 5 {
			testkit.NoError(t, Daemon.Send(home))
			testkit.Receive(t, "the signal", w.C)
		}
	})
}

func TestWatcherPollsIfItCannotWatch(t *testing.T) {
	forEachWatch(t, func(t *testing.T, watch watchFunc) {
		home := t.TempDir()
		target := filepath.Join(t.TempDir(), "elsewhere")
		testkit.NoError(t, os.Symlink(target, filepath.Join(home, string(Mail))))
		var log bytes.Buffer
		w := watch(Mail, home, slog.New(slog.NewTextHandler(&log, nil)))
		testkit.Receive(t, "a poll", w.C)
		testkit.Receive(t, "another poll", w.C)
		w.Close()
		testkit.Contains(t, "log", log.String(), "cannot watch")
		testkit.Equal(t, "the link was not followed", errors.Is(homefile.Check(target), os.ErrNotExist), true)
	})
}
