package systemd

import (
	"bytes"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The tests fill the socket's queue, and a write then waits in real time.
func init() { sendTimeout = testkit.Timeout }

func TestExtendStart(t *testing.T) {
	for name, tt := range map[string]struct{ work, want time.Duration }{
		"a long restore":     {time.Hour + time.Second, time.Hour},
		"a start that hangs": {24 * time.Hour, maxExtension},
	} {
		t.Run(name, func(t *testing.T) {
			notices := clitest.ListenAsSystemd(t)
			t.Setenv("NOTIFY_SOCKET", notices.Path)
			synctest.Test(t, func(t *testing.T) {
				log := slog.New(slog.DiscardHandler)
				stop := ExtendStart(log)
				time.Sleep(tt.work)
				stop()
				stop()
				time.Sleep(time.Hour)
				Ready(log)
			})
			messages := notices.Await("READY=1")
			got := time.Duration(strings.Count(messages, "EXTEND_TIMEOUT_USEC=60000000\n")) * extendEvery
			if got < tt.want || got > tt.want+extendEvery {
				t.Errorf("the start was extended for %s; want %s", got, tt.want)
			}
		})
	}
}

func TestReadyLogsOnlyABrokenSocket(t *testing.T) {
	for path, want := range map[string]bool{"": false, filepath.Join(t.TempDir(), "missing"): true} {
		t.Setenv("NOTIFY_SOCKET", path)
		var out bytes.Buffer
		Ready(slog.New(slog.NewTextHandler(&out, nil)))
		if got := out.Len() > 0; got != want {
			t.Errorf("with the socket %q: got the log %q; want a warning: %v", path, &out, want)
		}
	}
}
