package host

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// replacements are the ways in which an operator can take host.db from a running process.
var replacements = map[string]func(path string) error{
	"deleted":     os.Remove,
	"WAL deleted": func(path string) error { return os.Remove(path + "-wal") },
	"moved away":  func(path string) error { return os.Rename(path, path+".old") },
	"replaced": func(path string) error {
		return errors.Join(os.WriteFile(path+".new", nil, 0o600), os.Rename(path+".new", path))
	},
}

// replaceDB returns a function that stops the host, and starts it with the files that it had before the replacement.
func (h *testHost) replaceDB(replace func(path string) error) (restore func()) {
	t, path := h.w.t, filepath.Join(h.opts.Home, hostdb.FileName)
	saved := map[string][]byte{}
	for _, name := range []string{path, path + "-wal"} {
		saved[name] = testkit.Must(os.ReadFile(name))
	}
	testkit.NoError(t, replace(path))
	return func() {
		port := h.lan.port.Load()
		testkit.NoError(t, h.Close())
		for name, data := range saved {
			testkit.NoError(t, os.WriteFile(name, data, 0o600))
		}
		h.open()
		h.lan.port.Store(port)
	}
}

func TestReplacedDBConfirmsNoMail(t *testing.T) {
	for name, replace := range replacements {
		for path, overLAN := range map[string]bool{"LAN": true, "relay": false} {
			t.Run(name+" with "+path, func(t *testing.T) {
				alpha, beta := newWorld(t).pairedHosts(overLAN)
				runRounds(alpha, beta)
				restore := beta.replaceDB(replace)
				msg := alpha.send(beta, "sent meanwhile")
				alpha.tick()
				testkit.ErrorIs(t, "a tick", errorOf(beta.Once(t.Context())), hostdb.ErrReplaced)
				_, err := beta.Send(t.Context(), Draft{To: []string{"owner"}, Subject: "s"})
				testkit.ErrorIs(t, "a send", err, hostdb.ErrReplaced)
				restore()
				runRounds(alpha, beta)
				wantConfirmedOnce(alpha, beta, msg)
			})
		}
	}
}

func TestReplacedDBEndsTheDaemonAndWaits(t *testing.T) {
	for name, replace := range replacements {
		t.Run(name, func(t *testing.T) {
			h := newWorld(t).host("alpha")
			h.checkInterval = 10 * time.Millisecond
			ready, ended := make(chan string, 1), make(chan error, 1)
			go func() { ended <- h.Daemon(t.Context(), DaemonOptions{Ready: func(addr string) { ready <- addr }}) }()
			testkit.Receive(t, "the daemon's start", ready)
			var restore func()
			wait := afterEachCheck(h, func() { restore = h.replaceDB(replace) })
			testkit.ErrorIs(t, "the wait", errorOf(h.Agent("owner").Next(t.Context(), NextQuery{Wait: &wait})), hostdb.ErrReplaced)
			h.requestTick()
			testkit.ErrorIs(t, "the daemon", testkit.Receive(t, "the daemon's end", ended), hostdb.ErrReplaced)
			restore()
		})
	}
}
