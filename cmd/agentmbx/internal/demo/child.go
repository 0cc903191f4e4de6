package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// child is a subprocess of the demo that runs this same program. See killWithParent for its
// lifetime.
type child struct {
	name string
	cmd  *exec.Cmd
	log  *childLog
	done chan struct{} // closed when the process exits
}

// startChild runs this program with args and waits for a line that begins with ready. It
// returns the child and its output so far. The output also goes to NAME.log in the demo's
// folder.
func (d *demo) startChild(ctx context.Context, name, ready string, args ...string) (*child, string, error) {
	f, err := os.OpenFile(filepath.Join(d.dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, "", err
	}
	seen := make(chan string, 1)
	c := &child{
		name: name, cmd: exec.Command(d.exe, args...), done: make(chan struct{}),
		log: &childLog{file: f, ready: []byte("\n" + ready), seen: seen},
	}
	c.cmd.Dir, c.cmd.Env = d.dir, d.childEnv()
	c.cmd.Stdout, c.cmd.Stderr = c.log, c.log
	killWithParent(c.cmd)
	if err := c.cmd.Start(); err != nil {
		return nil, "", errors.Join(fmt.Errorf("start %s: %w", name, err), f.Close())
	}
	go func() {
		_ = c.cmd.Wait() // exitError reports the exit status
		_ = f.Close()
		close(c.done)
	}()
	select {
	case text := <-seen:
		return c, text, nil
	case <-c.done:
		return nil, "", c.exitError()
	case <-ctx.Done():
		c.kill()
		return nil, "", ctx.Err()
	}
}

// childEnv returns a minimal environment, so that children ignore any host or relay
// configured on this machine.
func (d *demo) childEnv() []string {
	env := []string{"HOME=" + d.dir, "MBX_LOG_FORMAT=text"}
	env = append(env, "MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off") // the demo takes its own backup
	for _, name := range []string{"TMPDIR", "TEMP", "TMP", "SYSTEMROOT"} {
		if v, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+v)
		}
	}
	return env
}

// exitError describes a child's unexpected exit.
func (c *child) exitError() error {
	return fmt.Errorf("the %s process exited unexpectedly (%s): %s", c.name, c.cmd.ProcessState, c.log.lastLine())
}

// checkAlive returns an error if the child has exited. It returns nil for a nil child.
func (c *child) checkAlive() error {
	if c == nil {
		return nil
	}
	select {
	case <-c.done:
		return c.exitError()
	default:
		return nil
	}
}

// kill sends SIGKILL and waits for the exit. It does nothing for a nil child.
func (c *child) kill() {
	if c == nil {
		return
	}
	_ = c.cmd.Process.Kill() // fails only if it has already exited
	<-c.done
}

// stop shuts the child down with SIGTERM.
func (c *child) stop() error {
	if c == nil {
		return nil
	}
	if err := c.checkAlive(); err != nil {
		return err
	}
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		c.kill()
		return nil
	}
	select {
	case <-c.done:
		return nil
	case <-time.After(10 * time.Second):
		c.kill()
		return fmt.Errorf("the %s process did not exit within 10 seconds of SIGTERM", c.name)
	}
}

// childLog copies a child's output to a file and watches for the ready line.
type childLog struct {
	mu    sync.Mutex
	file  *os.File
	ready []byte        // a newline followed by the ready line's prefix
	text  []byte        // all output so far, which is small
	seen  chan<- string // receives text after the ready line, then is set to nil
}

func (l *childLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, p...)
	if l.seen != nil {
		whole := append([]byte("\n"), l.text...)
		if i := bytes.Index(whole, l.ready); i >= 0 && bytes.IndexByte(whole[i+1:], '\n') >= 0 {
			l.seen <- string(l.text)
			l.seen = nil
		}
	}
	return l.file.Write(p)
}

func (l *childLog) lastLine() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := strings.TrimSpace(string(l.text))
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// freePort returns an unused port below the ephemeral range, so that no outgoing connection
// takes it while the demo's process is down.
func freePort() (int, error) {
	for range 200 {
		port := 20000 + rand.IntN(10000)
		l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
		if err == nil {
			return port, l.Close()
		}
	}
	return 0, errors.New("no free port between 20000 and 30000 on 127.0.0.1")
}

// waitFor polls is until it returns true or an error. It fails if a child exits, and
// returns errTimeout after limit.
func (d *demo) waitFor(ctx context.Context, limit time.Duration, what string, is func() (bool, error)) error {
	deadline := time.After(limit)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if ok, err := is(); ok || err != nil {
			return err
		}
		for _, c := range []*child{d.relay.proc, d.home.proc, d.work.proc} {
			if err := c.checkAlive(); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-deadline:
			return fmt.Errorf("%w: waited %s for %s: %s", errTimeout, limit, what, d.diagnoseTimeout(ctx))
		case <-tick.C:
		}
	}
}

// errTimeout is wrapped in the error of a waitFor call that times out.
var errTimeout = errors.New("timed out")
