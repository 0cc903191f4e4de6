// Package postgrestest runs a real PostgreSQL for tests.
package postgrestest

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// Required names the variable that says, as "required", that a test may not be skipped
// where there is no PostgreSQL.
const Required = "MBX_TEST_POSTGRES"

// Server is a PostgreSQL on a Unix socket in a folder of its own, which goes with the
// process. It writes to disk as any other.
type Server struct {
	dir    string
	input  io.Closer // its end ends the server
	serial atomic.Int64
}

//go:embed serve.sh
var serve string

const adminPassword = "admin-of-the-test"

// Shared is the server that the tests of a binary share, each with databases of its
// own. It skips the test where there is none, but not where that is required.
// A server that is installed and does not start fails the test.
func Shared(t testing.TB) *Server {
	t.Helper()
	s, err := shared()
	usable(t, err)
	return s
}

var shared = sync.OnceValues(start)

// Start is a server for one test alone: one that it kills, say.
func Start(t testing.TB) *Server {
	t.Helper()
	s, err := start()
	usable(t, err)
	t.Cleanup(func() { s.input.Close() })
	return s
}

var errNone = errors.New("there is no PostgreSQL server here: install postgresql, so that initdb and postgres are in PATH or in /usr/lib/postgresql/*/bin")

func usable(t testing.TB, err error) {
	t.Helper()
	switch {
	case err == nil:
	case !errors.Is(err, errNone):
		t.Fatal(err)
	case os.Getenv(Required) == "required":
		t.Fatalf("%s=required: %v", Required, err)
	default:
		t.Skip(err)
	}
}

// programs is the folder of the newest server.
func programs() (string, error) {
	if path, err := exec.LookPath("initdb"); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil {
			return filepath.Dir(path), nil
		}
	}
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if err != nil || len(found) == 0 {
		return "", errNone
	}
	version := func(path string) int {
		n, _ := strconv.Atoi(strings.Split(path, "/")[4])
		return n
	}
	return filepath.Dir(slices.MaxFunc(found, func(a, b string) int { return version(a) - version(b) })), nil
}

func start() (*Server, error) {
	bin, err := programs()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "mbx-pg-") // a short name: a socket's has a limit
	if err != nil {
		return nil, err
	}
	s := &Server{dir: dir}
	if err := s.start(bin); err != nil {
		log, _ := os.ReadFile(filepath.Join(dir, "log"))
		return nil, errors.Join(fmt.Errorf("start PostgreSQL: %w\n%s", err, log), os.RemoveAll(dir))
	}
	return s, nil
}

func (s *Server) start(bin string) error {
	as, err := s.unprivileged()
	if err != nil {
		return err
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(name, args...)
		cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: as, Setpgid: true} // a key pressed in the terminal ends the test, which ends it
		return cmd
	}
	initdb := command(filepath.Join(bin, "initdb"), "--pgdata=data", "--username=postgres", "--auth=scram-sha-256", "--pwfile=password", "--encoding=UTF8", "--locale=C", "--no-sync")
	if err := os.WriteFile(filepath.Join(s.dir, "password"), []byte(adminPassword), 0o644); err != nil { // the folder is private
		return err
	}
	if out, err := initdb.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, out)
	}
	server := command("sh", "-c", serve, "sh", filepath.Join(bin, "postgres"), "-D", "data", "-c", "listen_addresses=", "-c", "unix_socket_directories="+s.dir, "-c", "max_connections=200")
	if s.input, err = server.StdinPipe(); err != nil {
		return err
	}
	if err := server.Start(); err != nil {
		return err
	}
	go func() { _ = server.Wait() }()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.Wait(ctx); err != nil {
		return errors.Join(err, s.input.Close())
	}
	return nil
}

// unprivileged is who runs the server: it refuses root. The folder becomes theirs.
func (s *Server) unprivileged() (*syscall.Credential, error) {
	if os.Getuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		u, err = user.Lookup("nobody")
	}
	if err != nil {
		return nil, err
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return nil, err
	}
	gid, err := strconv.Atoi(u.Gid)
	if err != nil {
		return nil, err
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, os.Chown(s.dir, uid, gid)
}

// Wait returns when the server answers.
func (s *Server) Wait(ctx context.Context) error {
	for {
		conn, err := pgx.Connect(ctx, s.DSN("postgres", adminPassword, "postgres"))
		if err == nil {
			return conn.Close(ctx)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Kill kills the server, as a power cut would but for what the disk has. It is
// started again at once, and answers when it has recovered.
func (s *Server) Kill(t testing.TB) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(s.dir, "pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

// DSN is the address of a database for a login role.
func (s *Server) DSN(role, password, database string) string {
	return (&url.URL{Scheme: "postgres", User: url.UserPassword(role, password), Path: "/" + database, RawQuery: url.Values{"host": {s.dir}}.Encode()}).String()
}

// Database makes a database and answers its address for the superuser.
func (s *Server) Database(t testing.TB) (name, dsn string) {
	t.Helper()
	name = fmt.Sprint("test_", s.serial.Add(1))
	s.Exec(t, s.DSN("postgres", adminPassword, "postgres"), "CREATE DATABASE "+name)
	return name, s.DSN("postgres", adminPassword, name)
}

// Login makes a login role with these attributes, as CREATE ROLE has them, and answers
// its address of a database.
func (s *Server) Login(t testing.TB, database, password, attributes string) (name, dsn string) {
	t.Helper()
	name = fmt.Sprint("login_", s.serial.Add(1))
	s.Exec(t, s.DSN("postgres", adminPassword, "postgres"), fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s' %s", name, password, attributes))
	return name, s.DSN(name, password, database)
}

// Exec runs statements in a connection of their own.
func (s *Server) Exec(t testing.TB, dsn, statements string) {
	t.Helper()
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	if _, err := conn.PgConn().Exec(ctx, statements).ReadAll(); err != nil {
		t.Fatalf("%s: %v", statements, err)
	}
}
