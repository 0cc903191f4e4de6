package postgrestest

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

//go:embed serve.sh
var serveScript string

// serverTimeout limits each wait for a server. It allows for a loaded machine.
const serverTimeout = 5 * time.Minute

// process is a server with a private folder for its files and its socket.
type process struct {
	dir   string
	user  *syscall.Credential // nil means the current user
	input io.Closer           // closing it stops the server and removes dir
	ended chan struct{}       // closed when that is done
}

// newProcess creates the folder in parent, or in the temporary folder, and writes files into it.
func newProcess(parent string, files map[string]string) (*process, error) {
	as, err := unprivilegedUser()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "mbx-pg-") // short, because socket paths have a length limit
	if err != nil {
		return nil, err
	}
	p := &process{dir: dir, user: as}
	err = p.chown(dir)
	for name, content := range files {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path, []byte(content), 0o600), p.chown(path))
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return p, nil
}

// unprivilegedUser returns the user to run servers as when the test runs as root, which
// PostgreSQL and PgBouncer both refuse.
func unprivilegedUser() (*syscall.Credential, error) {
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
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, err
}

func (p *process) chown(path string) error {
	if p.user == nil {
		return nil
	}
	return os.Chown(path, int(p.user.Uid), int(p.user.Gid))
}

func (p *process) newCommand(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = p.dir, []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.user, Setpgid: true} // Ctrl-C must reach only the test
	return cmd
}

// startServer starts a server under serve.sh and retries ready until it succeeds.
func (p *process) startServer(ready func(context.Context) error, stopSignal string, argv ...string) (err error) {
	cmd := p.newCommand("sh", append([]string{"-c", serveScript, "sh", stopSignal}, argv...)...)
	cmd.Stderr = os.Stderr // go test waits for this to close, so it also waits for the cleanup
	if p.input, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(p.dir))
	}
	p.ended = make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(p.ended)
	}()
	ctx, cancel := context.WithTimeout(context.Background(), serverTimeout)
	defer cancel()
	if err := retry(ctx, ready); err != nil {
		log, _ := os.ReadFile(filepath.Join(p.dir, "log"))
		return errors.Join(fmt.Errorf("start %s: %w\n%s", argv[0], err, log), p.input.Close())
	}
	return nil
}

// pid returns the ID of the server's process while it runs.
func (p *process) pid() (int, error) {
	b, err := os.ReadFile(filepath.Join(p.dir, "pid"))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(b)))
}

func (p *process) sendSignal(signal syscall.Signal) error {
	pid, err := p.pid()
	if err != nil {
		return err
	}
	return syscall.Kill(pid, signal)
}

// retry calls try until it succeeds or ctx ends, and returns its last error.
func retry(ctx context.Context, try func(context.Context) error) error {
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(20 * time.Millisecond):
		}
	}
}
