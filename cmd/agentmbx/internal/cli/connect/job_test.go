package connect

import (
	"errors"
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
			st, _, _, err := storage.Open(t.Context(), e, s, func(string) {}, nil, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			if err := st.Close(); err != nil {
				t.Fatal(err)
			}
			err = daemon.WithService(t.Context(), e, s, func(svc admin.Service) error {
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
