package postgrestest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// eventually fails the test unless try succeeds within serverTimeout.
func eventually(t testing.TB, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), serverTimeout)
	defer cancel()
	testkit.NoError(t, retry(ctx, try))
}

// awaitCondition returns when a condition in SQL is true.
func (s *Server) awaitCondition(t testing.TB, condition string) {
	t.Helper()
	eventually(t, func(ctx context.Context) error {
		var met bool
		if err := s.queryValue(ctx, "SELECT "+condition, &met); err != nil || met {
			return err
		}
		return fmt.Errorf("still false: %s", condition)
	})
}

// signal sends a signal to the server, which may accept queries before serve.sh has recorded its ID.
func (s *Server) signal(t testing.TB, signal syscall.Signal) {
	t.Helper()
	eventually(t, func(context.Context) error { return s.process.sendSignal(signal) })
}

// Stop shuts the server down cleanly and keeps it down until [Server.Resume].
func (s *Server) Stop(t testing.TB) {
	t.Helper()
	testkit.NoError(t, os.WriteFile(filepath.Join(s.process.dir, "stopped"), nil, 0o600))
	s.signal(t, syscall.SIGINT)
	eventually(t, func(context.Context) error {
		if _, err := s.process.pid(); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(errors.New("PostgreSQL did not stop"), err)
		}
		return nil
	})
}

// Resume starts a stopped server and waits until it accepts queries.
func (s *Server) Resume(t testing.TB) {
	t.Helper()
	testkit.NoError(t, os.Remove(filepath.Join(s.process.dir, "stopped")))
	s.awaitCondition(t, "true")
}

// Restart is Stop followed by Resume.
func (s *Server) Restart(t testing.TB) {
	t.Helper()
	s.Stop(t)
	s.Resume(t)
}

// Set changes a setting with ALTER SYSTEM and waits until new connections have it. Open
// connections get it with their next statement. The value must be as SHOW prints it.
func (s *Server) Set(t testing.TB, name, value string) {
	t.Helper()
	s.Exec(t, s.AdminDSN("postgres")+"&default_transaction_read_only=off", fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value))
	s.awaitCondition(t, "pg_reload_conf()")
	s.awaitCondition(t, fmt.Sprintf("current_setting('%s') = '%s'", name, value))
}

// Standby is a read-only server that streams a primary's commits asynchronously.
type Standby struct {
	*Server
	primary *Server
}

// StartStandby copies the server and runs the copy for the rest of the test.
func (s *Server) StartStandby(t testing.TB) *Standby {
	t.Helper()
	p, err := newProcess("", nil)
	testkit.NoError(t, err)
	backup := p.newCommand(filepath.Join(s.bin, "pg_basebackup"), "--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--dbname="+s.AdminDSN("postgres"))
	if out, err := backup.CombinedOutput(); err != nil {
		t.Fatalf("pg_basebackup: %v\n%s", errors.Join(err, os.RemoveAll(p.dir)), out)
	}
	standby, err := serve(p, s.bin, s.port, nil)
	testkit.NoError(t, err)
	t.Cleanup(func() { p.input.Close() })
	standby.serial.Store(s.serial.Load())
	return &Standby{standby, s}
}

// Lag waits until the standby has the primary's commits so far, and then stops streaming.
// It never receives a later commit.
func (s *Standby) Lag(t testing.TB) {
	t.Helper()
	var flushed string
	testkit.NoError(t, s.primary.queryValue(t.Context(), "SELECT pg_current_wal_flush_lsn()::text", &flushed))
	s.awaitCondition(t, fmt.Sprintf("pg_last_wal_receive_lsn() >= '%s'", flushed))
	s.Set(t, "primary_conninfo", "")
	s.awaitCondition(t, "NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walreceiver')")
}

// Promote makes the standby a primary on a new timeline. The old primary keeps running.
func (s *Standby) Promote(t testing.TB) {
	t.Helper()
	s.awaitCondition(t, "CASE WHEN pg_is_in_recovery() THEN pg_promote() ELSE true END")
}
