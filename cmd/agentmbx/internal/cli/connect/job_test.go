package connect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A job that requires a running relay fails with relay.ErrDetached. On a database, the
// error also points to the replicas.
func TestJobRequiresRunningRelay(t *testing.T) {
	for _, backend := range []string{"sqlite", "postgres"} {
		t.Run(backend, func(t *testing.T) {
			key, err := wire.GenerateKey()
			if err != nil {
				t.Fatal(err)
			}
			e := cmdutil.Streams{Out: io.Discard, Err: io.Discard}
			s := config.Settings{StoreDir: t.TempDir(), BackupDir: t.TempDir(), BackupKeep: 1, Key: key.Seed()}
			if backend == "postgres" {
				s.DatabaseURL = pgtest.URL(t)
			}
			st, _, _, err := storage.Locate(s).Open(t.Context(), storage.OpenOptions{Streams: e, Progress: func(string) {}, Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			if err := st.Close(); err != nil {
				t.Fatal(err)
			}
			err = daemon.WithService(t.Context(), e, s, func(svc admin.API) error {
				_, err := FollowJob(t.Context(), e, svc, jobs.Request{Job: admin.JobSweep})
				return err
			})
			if !errors.Is(err, relay.ErrDetached) || cmdutil.ExitCode(err) != cmdutil.CodeRefused {
				t.Fatalf("got %v; want a refusal that matches ErrDetached", err)
			}
			if got, want := strings.Contains(err.Error(), "pass its --url"), backend == "postgres"; got != want {
				t.Errorf("got %q; want the hint about replicas: %v", err, want)
			}
		})
	}
}

// cancelOnWrite ends a context when the command prints.
type cancelOnWrite context.CancelFunc

func (c cancelOnWrite) Write(b []byte) (int, error) { c(); return len(b), nil }

// A backup waits for the one that another replica is taking, and then takes its own.
func TestQueueJobWaitsForAnotherReplica(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, err := wire.GenerateKey()
	check(err)
	e, log := cmdutil.Streams{Out: io.Discard, Err: io.Discard}, slog.New(slog.DiscardHandler)
	s := config.Settings{StoreDir: t.TempDir(), BackupDir: t.TempDir(), BackupKeep: 1, Key: key.Seed(), DatabaseURL: pgtest.URL(t)}
	st, _, _, err := storage.Locate(s).Open(t.Context(), storage.OpenOptions{Streams: e, Progress: func(string) {}, Log: log})
	check(err)
	defer st.Close()
	busy, finish := context.WithCancel(t.Context())
	other, err := jobs.New(jobs.Options{Store: st, Log: log, Jobs: []jobs.Job{{Name: admin.JobBackup, Do: func(context.Context, *jobs.Task) (string, error) {
		<-busy.Done()
		return "", nil
	}}}})
	defer func() { finish(); check(other.Close()) }()
	check(err)
	q := jobs.Request{Job: admin.JobBackup, By: "other"}
	first, err := other.Start(t.Context(), q)
	check(err)
	check(daemon.WithService(t.Context(), e, s, func(svc admin.API) error {
		ctx, interrupt := context.WithCancel(t.Context())
		if _, err := QueueJob(ctx, cmdutil.Streams{Err: cancelOnWrite(interrupt)}, svc, q); fmt.Sprint(err) != "interrupted: your backup job was not started" {
			t.Errorf("got %v; want an interrupted wait", err)
		}
		run, err := QueueJob(t.Context(), cmdutil.Streams{Err: cancelOnWrite(finish)}, svc, q)
		if run.ID <= first.ID || len(run.Result) == 0 {
			t.Errorf("got %+v; want a new backup", run)
		}
		return err
	}))
}
