package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const startedText = "resolved: the relay has started"

type deadChannel struct{ recordingChannel }

func (*deadChannel) Name() string { return "dead" }

func (*deadChannel) Send(context.Context, alert.Message, int, string) error {
	return &alert.SendError{Class: alert.NotSent, Err: errors.New("connection refused")}
}

// supervisor plays the processes of a relay that has a working and a dead channel.
type supervisor struct {
	t       *testing.T
	dir     string
	channel recordingChannel
}

func withSupervisor(t *testing.T, test func(*supervisor)) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", t.TempDir())
	synctest.Test(t, func(t *testing.T) { test(&supervisor{t: t, dir: dir}) })
}

func (s *supervisor) start() *startAlarm {
	alerts := alert.Settings{Channels: []alert.Channel{&s.channel, new(deadChannel)}}
	return newStartAlarm(config.Settings{StoreDir: s.dir}, alerts, slog.New(slog.DiscardHandler))
}

func (s *supervisor) serve(d time.Duration) {
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	s.start().resolve(ctx)
}

func (s *supervisor) exitAfter(d time.Duration) {
	s.serve(d)
	s.start().raise(s.t.Context(), store.Alert{At: time.Now(), Kind: alert.KindFailing, Subject: "exited", Text: "down"})
}

func (s *supervisor) want(when string, texts ...string) {
	s.t.Helper()
	testkit.EqualSlices(s.t, when, s.channel.texts, texts)
	s.channel.texts = nil
}

func TestRestartLoopAlertsOnce(t *testing.T) {
	t.Setenv(envRuntimeDir, "")
	for _, folder := range []string{".", "unmounted"} {
		withSupervisor(t, func(s *supervisor) {
			s.dir = filepath.Join(s.dir, folder)
			for range 5 {
				s.exitAfter(time.Second)
			}
			s.want("during the loop", "down")
			testkit.NoError(s.t, os.MkdirAll(s.dir, 0o700))
			s.serve(time.Minute)
			s.serve(time.Minute)
			s.want("after good starts", startedText)
			for range 5 {
				s.exitAfter(40 * time.Second)
			}
			s.want("during a slower loop", "down")
		})
	}
}

func TestOnlyRepeatedFailedStartsAlert(t *testing.T) {
	withSupervisor(t, func(s *supervisor) {
		fail := func(times int, err error) {
			for range times {
				s.start().failStart(s.t.Context(), s.dir, err)
			}
		}
		fail(5, new(sqlite.LockedError))
		fail(loopStarts-1, store.ErrNewerSchema)
		s.serve(time.Second)
		fail(loopStarts-1, store.ErrNewerSchema)
		s.want("after the operator's mistakes")
		fail(5, store.ErrNewerSchema)
		s.serve(time.Minute)
		s.want("after a loop", "the relay cannot start: the store was written by a newer version; see its log", startedText)
	})
}
