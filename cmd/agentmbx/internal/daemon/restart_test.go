package daemon

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/systemd"
	"github.com/agentmbx/agentmbx/relay/server"
)

// A relay that waits lets systemd's timeout pass, and the restarts that follow share one alert.
func TestWaitingStartUnderSystemd(t *testing.T) {
	notices, dir := clitest.ListenAsSystemd(t), filepath.Join(t.TempDir(), "not a folder")
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("NOTIFY_SOCKET", notices.Path)
	t.Setenv(envRuntimeDir, t.TempDir())
	t.Setenv("RAILWAY_SERVICE_NAME", "relay") // so that the relay waits for this fault
	log, channel := slog.New(slog.DiscardHandler), &recordingChannel{}
	const starts = 60
	synctest.Test(t, func(t *testing.T) {
		for range starts {
			b := &starter{process: &process{}, settings: config.Settings{StoreDir: dir}, log: log, output: new(processLog), adminServer: &adminServer{}, front: server.NewFront(server.FrontOptions{Log: log})}
			b.alerts.Channels = []alert.Channel{channel}
			ctx, stop := context.WithTimeout(t.Context(), 90*time.Second)
			b.alarm = newStartAlarm(b.settings, b.alerts, log)
			up, err := b.startWithRetries(ctx)
			stop()
			if up != nil || err != nil {
				t.Fatalf("got %v, %v; want it to retry until it is stopped", up, err)
			}
		}
	})
	if len(channel.texts) != 1 {
		t.Errorf("got %d alerts in 90 minutes; want 1", len(channel.texts))
	}
	systemd.Status(log, "end of test")
	got := notices.Await("end of test")
	if n := strings.Count(got, "EXTEND_TIMEOUT_USEC="); n != starts {
		t.Errorf("got %d extensions; want one for the first attempt of each of %d starts", n, starts)
	}
	if strings.Contains(got, "READY=1") || !strings.Contains(got, "STATUS=an unexpected error prevents the start\n") {
		t.Errorf("systemd got %.200q; want the reason, and no READY=1", got)
	}
}
