package e2e

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// detachServer is a task that starts a server. That logs a line and then counts it, until the file "serve" is removed.
const detachServer = `cd "$MBX_HOME" && touch serve requests
setsid sh -c 'while [ -e serve ]; do echo request >&2 || exit; echo >>requests; sleep 0.02; done' >/dev/null </dev/null &
until [ -s requests ]; do sleep 0.02; done
[ "$(cat)" = finish ] || [ "$MBX_TASK_ATTEMPT" != 1 ] || sleep 1000`

// startSessionLeader starts a worker in a session of its own, and closes the test's copy of its log.
func (h *homeDir) startSessionLeader(script string, log *os.File, isTerminal bool) *process {
	cmd := programIn(h.t, "", "work", "--home", h.dir, "--mailbox", "worker", "--", "sh", "-c", script)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setsid: true, Setctty: isTerminal, Ctty: 2}
	h.run("mailbox", "add", "worker")
	p := launch(h.t, cmd)
	testkit.NoError(h.t, log.Close())
	return p
}

func newLogFile(t *testing.T) *os.File {
	return testkit.Must(os.OpenFile(filepath.Join(t.TempDir(), "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600))
}

// awaitClosed waits until no process has log open.
func awaitClosed(t *testing.T, log *os.File) {
	t.Helper()
	testkit.WaitUntil(t, "the last process that has the log exits", func() bool {
		return !slices.ContainsFunc(testkit.Must(filepath.Glob("/proc/[0-9]*/fd/[12]")), func(descriptor string) bool {
			target, err := os.Readlink(descriptor)
			return err == nil && target == log.Name()
		})
	})
}

// awaitRequests waits until the server of detachServer has logged several more lines.
func (h *homeDir) awaitRequests() {
	h.t.Helper()
	count := func() int { return len(readFile(h.t, filepath.Join(h.dir, "requests"))) }
	before := count()
	testkit.WaitUntil(h.t, "the server goes on", func() bool { return count() > before+10 })
}

func TestDetachedServerOutlastsItsWorker(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGKILL, syscall.SIGABRT} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			h := newHome(t, "home")
			log := newLogFile(t)
			countLines := func() int { return strings.Count(string(readFile(t, log.Name())), "request\n") }
			worker := h.startSessionLeader(detachServer, log, false)
			h.ask("worker", "finish").want(t, 0, "")
			testkit.NoError(t, syscall.Kill(-worker.Cmd.Process.Pid, signal)) // the whole group, as for Ctrl-C
			worker.Wait()
			logged := countLines()
			h.awaitRequests()
			testkit.WaitUntil(t, "the log goes on", func() bool { return countLines() > logged+10 })

			testkit.NoError(t, os.Remove(filepath.Join(h.dir, "serve")))
			awaitClosed(t, log)
		})
	}
}

func TestDetachedServerOutlastsTheCleanUpAfterItsWorker(t *testing.T) {
	t.Parallel()
	h := newHome(t, "home")
	log := newLogFile(t)
	worker := h.startSessionLeader(detachServer, log, false)
	h.run("send", "worker", "--subject", "s", "--body", "hang")
	testkit.WaitUntil(t, "the server starts", func() bool {
		info, err := os.Stat(filepath.Join(h.dir, "requests"))
		return err == nil && info.Size() > 0
	})
	worker.Kill()
	h.startWork("true")
	h.awaitRequests()
	testkit.NoError(t, os.Remove(filepath.Join(h.dir, "serve")))
}

func TestDetachedServerOutlastsItsWorkersLog(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T) (reader, log *os.File){
		"terminal": func(t *testing.T) (screen, terminal *os.File) { return openTerminal(t, 80, 24) },
		"pipe": func(t *testing.T) (reader, writer *os.File) {
			reader, writer, err := os.Pipe()
			testkit.NoError(t, err)
			return reader, writer
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHome(t, "home")
			reader, log := open(t)
			worker := h.startSessionLeader(detachServer, log, name == "terminal")
			h.ask("worker", "finish").want(t, 0, "")
			testkit.NoError(t, reader.Close())
			worker.Stop()
			h.awaitRequests()
			testkit.NoError(t, os.Remove(filepath.Join(h.dir, "serve")))
		})
	}
}

func TestPipelineEndsWithTheWorker(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		h := newHome(t, "home")
		reader, log, err := os.Pipe()
		testkit.NoError(t, err)
		ended := make(chan error, 1)
		go func() {
			_, err := io.Copy(io.Discard, reader)
			ended <- errors.Join(err, reader.Close())
		}()
		worker := h.startSessionLeader(detachServer, log, false)
		h.ask("worker", "finish").want(t, 0, "")
		worker.Signal(signal)
		testkit.NoError(t, testkit.Receive(t, fmt.Sprint("the end of the pipe after ", signal), ended))
		h.awaitRequests()
		testkit.NoError(t, os.Remove(filepath.Join(h.dir, "serve")))
	}
}

func TestWorkerWithoutBackgroundProcessesLeavesNone(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		h := newHome(t, "home")
		log := newLogFile(t)
		worker := h.startSessionLeader("true", log, false)
		h.ask("worker", "").want(t, 0, "")
		worker.Signal(signal)
		awaitClosed(t, log)
		testkit.Contains(t, "log", string(readFile(t, log.Name())), "task started")
	}
}
