package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/worker"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const (
	maxJobs    = 256
	maxRetries = 1000

	// commandLogWait is how long a log's reader may hold up a command, before its standard error is dropped.
	commandLogWait = 10 * time.Second
)

func NewWork(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "work [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command for each task, and reply with its output",
		Long: `Run a command for each task in a mailbox, until SIGTERM or Ctrl-C. The mailbox is created
if necessary. Mail to and from other hosts requires "agentmbx daemon".

The command runs without a shell. It gets the body on standard input, and the variables
MBX_TASK_ID, MBX_TASK_FROM, MBX_TASK_SUBJECT, MBX_TASK_THREAD, MBX_TASK_KIND and
MBX_TASK_ATTEMPT. Its standard output is the reply, and its standard error goes to the log.

It runs in the working folder. If that contains the host's keys, as your home folder does by
default, the worker exits with 3, because a task could make the command reveal them.

If the command fails or exceeds --timeout, the reply is marked as failed. So is the reply
to a task that three workers took and did not finish. Output that is too long or not UTF-8
is kept in a file in the host's folder, and a failed reply quotes its end and names the file.

With --retries, a task whose command fails is first tried again, after delays that grow
from 2 seconds to an hour. If several tasks fail in a row, the worker also pauses.

Stopping the worker stops its commands and gives their tasks back. To stop one task, run
"agentmbx reply ID --ack --failed". "agentmbx status" lists the workers and their tasks.
Replies and notices are only logged and acked, unless they ask for a reply.
See docs/hosts/workers.md.`,
		Example: `  agentmbx work --mailbox reviewer --retries 3 -- python3 agent.py
  agentmbx work --mailbox builder --jobs 4 --timeout 20m -- ./build.sh`,
		Args: cmdutil.NArgs(1, -1, "the command to run"),
	}
	cmdutil.Takes(cmd, cmdutil.Text)
	cmd.Flags().SetInterspersed(false) // later flags belong to the command
	home, mailbox := bindHome(cmd), bindMailbox(e, cmd, "")
	w := &worker.Worker{}
	cmd.Flags().IntVar(&w.Jobs, "jobs", 1, "run up to this `number` of tasks at once")
	cmd.Flags().DurationVar(&w.Lease, "lease", 45*time.Second, "if this worker dies, its tasks are offered again after at most this `duration`")
	cmd.Flags().DurationVar(&w.Timeout, "timeout", time.Hour, "stop a task's command after this `duration`; 0 means no limit")
	cmd.Flags().IntVar(&w.Retries, "retries", 0, "try a task again up to this `number` of times if its command fails")
	cmd.Flags().BoolVar(&w.AllowKeysInFolder, "allow-keys-in-folder", false, "run tasks although the working folder contains the host's keys")
	asService := cmd.Flags().Bool("service", false, "do not create a removed mailbox again; exit with 4 only for that, and with 3 only for keys in the working folder")
	cmdutil.Check(cmd, func(command []string) error { return checkWorker(w, command[0]) })
	cmd.RunE = func(cmd *cobra.Command, command []string) error {
		format, err := config.LogFormat()
		if err != nil {
			return err
		}
		stderr := cmdutil.NewWaitingLogWriter(e.Err, commandLogWait)
		defer stderr.Flush()
		w.Command, w.Log, w.Stderr = command, e.NewLog(format, e.Err, e.Err), stderr
		w.StderrFile, _ = e.Err.(*os.File)
		defer cmdutil.WarnOnHangup(w.Log, "SIGHUP ignored: stop the worker with SIGTERM")()
		brokenPipe := make(chan os.Signal, 1)
		signal.Notify(brokenPipe, syscall.SIGPIPE) // commands would inherit an ignored signal
		defer signal.Stop(brokenPipe)
		err = runWorker(cmd.Context(), w, home, mailbox, *asService)
		if *asService {
			return serviceError(err)
		}
		return err
	}
	return cmd
}

// serviceError makes an error that may pass by itself exit with 1, because a service is not restarted
// after 3 or 4. For example, the host's folder may be mounted later.
func serviceError(err error) error {
	if errors.Is(err, host.ErrNoMailbox) || errors.Is(err, worker.ErrKeysInFolder) {
		return err
	}
	if kind := errkind.Of(err); kind == errkind.ErrNotFound || kind == errkind.ErrRefused {
		return errkind.With(errkind.ErrFailed, err)
	}
	return err
}

func runWorker(ctx context.Context, w *worker.Worker, home *homeFlag, mailbox *mailboxChoice, asService bool) (err error) {
	if w.Mailbox, err = mailbox.name(); err != nil {
		return err
	}
	if w.Dir, err = os.Getwd(); err != nil {
		return fmt.Errorf("find the working folder: %w", err)
	}
	err = home.withHost(ctx, nil, func(h *host.Host, dir string) error {
		w.Home = dir
		if asService {
			return h.Agent(w.Mailbox).CheckNotRemoved(ctx)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := w.CheckFolder(); err != nil { // before the mailbox is created
		return err
	}
	// A relative home must not be resolved again, because the working folder may be moved or deleted.
	resolved := &homeFlag{dir: w.Home, cmd: home.cmd, isSet: true}
	w.Mailbox, err = resolved.serveMailbox(ctx, mailbox, func(address, _ string) error {
		w.Ready = func() { w.Log.Info("ready", "address", address, "jobs", w.Jobs) }
		return nil
	})
	if err != nil {
		return err
	}
	keeper := &host.Keeper{Open: func(ctx context.Context) (*host.Host, error) {
		h, _, err := resolved.openHost(ctx, nil)
		return h, err
	}}
	w.Open = func(ctx context.Context, fn func(host.Agent) error) error {
		return hostError(keeper.Use(ctx, func(h *host.Host) error { return fn(h.Agent(w.Mailbox)) }))
	}
	return errors.Join(w.Run(ctx), hostError(keeper.Close()))
}

func checkWorker(w *worker.Worker, program string) error {
	switch {
	case w.Jobs < 1 || w.Jobs > maxJobs:
		return cmdutil.BadValue("--jobs", strconv.Itoa(w.Jobs), fmt.Errorf("must be from 1 to %d", maxJobs))
	case w.Lease < time.Second || w.Lease > host.MaxLease:
		return cmdutil.BadValue("--lease", w.Lease.String(), errors.New("must be from 1s to 24h"))
	case w.Retries < 0 || w.Retries > maxRetries:
		return cmdutil.BadValue("--retries", strconv.Itoa(w.Retries), fmt.Errorf("must be from 0 to %d", maxRetries))
	case w.Timeout < 0:
		return cmdutil.BadValue("--timeout", w.Timeout.String(), errors.New("must not be negative"))
	}
	_, err := exec.LookPath(program)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrPermission):
		return errkind.Usage(fmt.Errorf("%w: make it executable with chmod +x, or put its interpreter before it", err))
	}
	return errkind.Usage(fmt.Errorf("%w: put a program and its arguments after --; use ./ for a file in this folder, and sh -c for a shell command", err))
}
