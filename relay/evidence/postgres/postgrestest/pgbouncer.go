package postgrestest

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os/exec"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Pooler is a PgBouncer in front of a [Server]. It serves one database to all of the
// server's login roles.
type Pooler struct {
	server  *Server
	process *process
}

// StartPooler starts PgBouncer in transaction mode for the rest of the test. Each setting
// is a line of its [pgbouncer] section, such as "default_pool_size = 1". The test fails
// if pgbouncer is not in PATH.
func (s *Server) StartPooler(t testing.TB, database string, settings ...string) *Pooler {
	t.Helper()
	program, err := exec.LookPath("pgbouncer")
	testkit.NoError(t, err)
	p, err := newProcess("", map[string]string{
		"users": fmt.Sprintf("%q %q\n", "postgres", adminPassword),
		"pgbouncer.ini": fmt.Sprintf(`[databases]
%s = host=%s port=%d
[pgbouncer]
unix_socket_dir = .
listen_port = %[3]d
auth_type = scram-sha-256
auth_file = users
auth_user = postgres
pool_mode = transaction
%s
`, database, s.process.dir, s.port, strings.Join(settings, "\n")),
	})
	testkit.NoError(t, err)
	listening := func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", p.socketPath(s.port))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	testkit.NoError(t, p.startServer(listening, "TERM", program, "pgbouncer.ini"))
	t.Cleanup(func() { p.input.Close() })
	return &Pooler{s, p}
}

// Via changes a DSN of the server to connect through the pooler.
func (p *Pooler) Via(dsn string) string {
	return strings.Replace(dsn, url.QueryEscape(p.server.process.dir), url.QueryEscape(p.process.dir), 1)
}
