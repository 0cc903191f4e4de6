package host

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestDaemonEndsAfterAFailedSync(t *testing.T) {
	w := newWorld(t)
	a, b := w.host("alpha"), w.host("beta")
	pair(a, b, false)
	id := a.send(b, "before the failure")
	path := filepath.Join(a.opts.Home, hostdb.FileName)

	err := a.Daemon(t.Context(), DaemonOptions{Ready: func(string) { a.db.File.Guard.Fail(path, syscall.EIO) }})
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("Daemon: got %v; want the cause", err)
	}
	if err := a.db.Write(t.Context(), func(*hostdb.Tx) error { return nil }); !errors.Is(err, syscall.EIO) {
		t.Errorf("a later write: got %v; want the cause", err)
	}
	if err := a.Close(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Close: got %v; want the cause", err)
	}
	if _, err := os.Stat(path + "-wal"); err != nil {
		t.Errorf("Close did not keep the WAL: %v", err)
	}

	a.open()
	testkit.Equal(t, "messages kept", a.queryValue[int64]("SELECT count(*) FROM messages WHERE id = ?", id), 1)
	a.send(b, "after the restart")
}
