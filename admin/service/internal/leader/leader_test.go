package leader

//test:package race

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
)

// hungStore is a shared store whose reads never respond.
type hungStore struct{ *postgres.Store }

func (hungStore) View(ctx context.Context, _ func(store.Reader) error) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestSteadyLogsATimeoutButNotAShutdown(t *testing.T) {
	var log strings.Builder
	e := New(Options{Store: hungStore{}, LeaseTime: time.Millisecond, Log: slog.New(slog.NewTextHandler(&log, nil))})
	stopped, cancel := context.WithCancel(t.Context())
	cancel()
	if steady := e.Steady(stopped); steady || log.Len() > 0 {
		t.Errorf("at shutdown: got %t and the log %q; want false and no log", steady, &log)
	}
	if steady := e.Steady(t.Context()); steady || !strings.Contains(log.String(), context.DeadlineExceeded.Error()) {
		t.Errorf("after a timeout: got %t and the log %q; want false and the cause", steady, &log)
	}
}
