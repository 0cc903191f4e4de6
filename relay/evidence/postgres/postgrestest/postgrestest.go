// Package postgrestest runs real PostgreSQL and PgBouncer servers for tests. They stop
// when the test binary ends, even if it is killed.
//
// PATH selects the PostgreSQL version. If MBX_TEST_POSTGRES_VERSION is set to a major
// version, a server of any other version fails the test.
package postgrestest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Required is an environment variable. When it is "required", a test fails instead of
// skipping if PostgreSQL is not installed.
const Required = "MBX_TEST_POSTGRES"

const (
	versionVariable = "MBX_TEST_POSTGRES_VERSION"
	adminPassword   = "admin-of-the-test"
	defaultPort     = 5432 // without TCP, the port only names the socket file
)

// Server is a PostgreSQL server on a Unix socket in a temporary folder. It syncs to disk
// as usual.
type Server struct {
	process  *process
	bin      string // the folder of its programs
	port     int
	reserved testkit.Port // zero without TCP
	version  int
	serial   atomic.Int64
}

// Shared returns the server that all tests of a binary share. Each test should create its
// own databases. If PostgreSQL is not installed, the test is skipped (see [Required]).
// If it is installed and does not start, the test fails.
func Shared(t testing.TB) *Server {
	t.Helper()
	s, err := shared()
	requireServer(t, err)
	return s
}

var shared = sync.OnceValues(func() (*Server, error) { return start("", defaultPort, nil) })

// Start starts a server for one test, such as a test that kills it or changes its roles.
func Start(t testing.TB) *Server {
	t.Helper()
	s, err := start("", defaultPort, nil)
	requireServer(t, err)
	t.Cleanup(func() { s.process.input.Close() })
	return s
}

// StartTCP is like [Start], but the server also listens on a loopback address. Settings
// have the form name=value, and may refer to an entry of files as ../NAME.
func StartTCP(t testing.TB, files map[string]string, settings ...string) (s *Server, address string) {
	t.Helper()
	s, address, err := Launch("", files, settings...)
	requireServer(t, err)
	t.Cleanup(s.reserved.Release)
	t.Cleanup(func() { s.process.input.Close() })
	return s, address
}

// Launch is [StartTCP] for a program that is not a test. The data is in a new folder in
// parent, which the user postgres must be able to reach if the program runs as root.
func Launch(parent string, files map[string]string, settings ...string) (s *Server, address string, err error) {
	port, err := testkit.NewPort()
	if err != nil {
		return nil, "", err
	}
	if s, err = start(parent, port.Number, files, append([]string{"listen_addresses=127.0.0.1"}, settings...)...); err != nil {
		port.Release()
		return nil, "", err
	}
	s.reserved = port
	return s, port.Addr(), nil
}

// Close stops the server and waits until its folder is removed.
func (s *Server) Close() error {
	defer s.reserved.Release()
	s.process.input.Close()
	<-s.process.ended
	return os.RemoveAll(s.process.dir) // the server's user may lack permission to remove it
}

// ErrNotInstalled means that no PostgreSQL server was found.
var ErrNotInstalled = errors.New("PostgreSQL is not installed: install postgresql, so that initdb and postgres are in PATH or in /usr/lib/postgresql/*/bin")

func requireServer(t testing.TB, err error) {
	t.Helper()
	switch {
	case err == nil:
		return
	case !errors.Is(err, ErrNotInstalled):
		t.Fatal(err)
	case os.Getenv(Required) == "required":
		t.Fatalf("%s=required: %v", Required, err)
	default:
		t.Skip(err)
	}
}

// findBinaries returns the folder of the initdb in PATH, or else of the newest Debian package.
func findBinaries() (string, error) {
	if path, err := exec.LookPath("initdb"); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil {
			return filepath.Dir(path), nil
		}
	}
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if err != nil || len(found) == 0 {
		return "", ErrNotInstalled
	}
	version := func(path string) int {
		n, _ := strconv.Atoi(strings.Split(path, "/")[4])
		return n
	}
	return filepath.Dir(slices.MaxFunc(found, func(a, b string) int { return version(a) - version(b) })), nil
}

func start(parent string, port int, files map[string]string, settings ...string) (*Server, error) {
	bin, err := findBinaries()
	if err != nil {
		return nil, err
	}
	all := map[string]string{"password": adminPassword}
	maps.Copy(all, files)
	p, err := newProcess(parent, all)
	if err != nil {
		return nil, err
	}
	initdb := p.newCommand(filepath.Join(bin, "initdb"), "--pgdata=data", "--username=postgres", "--auth=scram-sha-256", "--pwfile=password", "--encoding=UTF8", "--locale=C", "--no-sync")
	if out, err := initdb.CombinedOutput(); err != nil {
		return nil, errors.Join(fmt.Errorf("initdb: %w\n%s", err, out), os.RemoveAll(p.dir))
	}
	return serve(p, bin, port, settings)
}

// serve runs PostgreSQL on the data folder of p.
func serve(p *process, bin string, port int, settings []string) (*Server, error) {
	argv := []string{filepath.Join(bin, "postgres"), "-D", "data", "-p", strconv.Itoa(port), "-k", p.dir, "--listen_addresses=", "--max_connections=200"}
	for _, setting := range settings {
		argv = append(argv, "-c", setting)
	}
	s := &Server{process: p, bin: bin, port: port}
	if err := p.startServer(func(ctx context.Context) (err error) {
		s.version, err = s.queryVersion(ctx)
		return err
	}, "QUIT", argv...); err != nil {
		return nil, err
	}
	if want := os.Getenv(versionVariable); want != "" && want != strconv.Itoa(s.version) {
		return nil, errors.Join(fmt.Errorf("%s=%s, but the server in %s is PostgreSQL %d", versionVariable, want, bin, s.version), p.input.Close())
	}
	return s, nil
}

func (s *Server) queryVersion(ctx context.Context) (major int, err error) {
	err = s.queryValue(ctx, "SELECT current_setting('server_version_num')::int / 10000", &major)
	return major, err
}

// queryValue scans one value that the superuser selects.
func (s *Server) queryValue(ctx context.Context, statement string, value any) error {
	conn, err := pgx.Connect(ctx, s.AdminDSN("postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return conn.QueryRow(ctx, statement).Scan(value)
}

// Version returns the major version that the server reports.
func (s *Server) Version() int { return s.version }

// Wait returns when the server accepts queries.
func (s *Server) Wait(ctx context.Context) error {
	return retry(ctx, func(ctx context.Context) error {
		_, err := s.queryVersion(ctx)
		return err
	})
}

// Kill sends SIGKILL to the server, which then restarts. Use [Server.Wait] to wait for it.
func (s *Server) Kill(t testing.TB) {
	t.Helper()
	s.signal(t, syscall.SIGKILL)
}

// PID returns the ID of the server's main process.
func (s *Server) PID() (int, error) { return s.process.pid() }

// DSN returns a login role's DSN for a database, over the Unix socket.
func (s *Server) DSN(role, password, database string) string {
	socket := url.Values{"host": {s.process.dir}, "port": {strconv.Itoa(s.port)}}
	return (&url.URL{Scheme: "postgres", User: url.UserPassword(role, password), Path: "/" + database, RawQuery: socket.Encode()}).String()
}

// AdminDSN returns the superuser's DSN for a database.
func (s *Server) AdminDSN(database string) string { return s.DSN("postgres", adminPassword, database) }

// OwnerPassword is the password of the roles that [Server.OwnedDatabase] creates.
const OwnerPassword = "owner-of-the-test"

// OwnedDatabase creates a database and its owner, a role of the same name that is not a
// superuser. It returns the owner's DSN.
func (s *Server) OwnedDatabase(ctx context.Context) (name, dsn string, err error) {
	name = fmt.Sprint("owned_", s.serial.Add(1))
	err = execStatements(ctx, s.AdminDSN("postgres"), fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s'", name, OwnerPassword))
	if err == nil {
		err = execStatements(ctx, s.AdminDSN("postgres"), fmt.Sprintf("CREATE DATABASE %s OWNER %[1]s", name))
	}
	return name, s.DSN(name, OwnerPassword, name), err
}

// Database creates a database and returns the superuser's DSN for it.
func (s *Server) Database(t testing.TB) (name, dsn string) {
	t.Helper()
	name = fmt.Sprint("test_", s.serial.Add(1))
	s.Exec(t, s.AdminDSN("postgres"), "CREATE DATABASE "+name)
	return name, s.AdminDSN(name)
}

// Login creates a login role with CREATE ROLE attributes and returns its DSN for a database.
func (s *Server) Login(t testing.TB, database, password, attributes string) (name, dsn string) {
	t.Helper()
	name = fmt.Sprint("login_", s.serial.Add(1))
	s.Exec(t, s.AdminDSN("postgres"), fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s' %s", name, password, attributes))
	return name, s.DSN(name, password, database)
}

// Exec runs statements in a connection of their own.
func (s *Server) Exec(t testing.TB, dsn, statements string) {
	t.Helper()
	testkit.NoError(t, execStatements(context.Background(), dsn, statements))
}

func execStatements(ctx context.Context, dsn, statements string) error {
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	if _, err := conn.PgConn().Exec(ctx, statements).ReadAll(); err != nil {
		return fmt.Errorf("%s: %w", statements, err)
	}
	return nil
}
