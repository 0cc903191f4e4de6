package hostcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/worker"
	"github.com/agentmbx/agentmbx/relay/host"
)

const maxJobs = 256

func NewWork(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "work [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command for each task, and reply with its output",
		Long: `Run a command for each task in a mailbox, until SIGTERM or Ctrl-C. The mailbox is created
if necessary. Mail to and from other hosts requires "agentmbx daemon".

The command runs without a shell. It gets the body on standard input, and the variables
MBX_TASK_ID, MBX_TASK_FROM, MBX_TASK_SUBJECT, MBX_TASK_THREAD, MBX_TASK_KIND and
MBX_TASK_ATTEMPT. Its standard output is the reply, and its standard error goes to the log.

If the command fails or exceeds --timeout, the reply is marked as failed. So is the reply
to a task that three workers took and did not finish. Output that is too long or not UTF-8
is kept in a file in the host's folder, and a failed reply names that file.

Stopping the worker stops its commands and gives their tasks back. Replies and notices
are only logged and acked, unless they ask for a reply. See docs/hosts/workers.md.`,
		Example: `  agentmbx work --mailbox reviewer -- python3 agent.py
  agentmbx work --mailbox builder --jobs 4 --timeout 20m -- ./build.sh`,
		Args: cmdutil.NArgs(1, -1, "the command to run"),
	}
	cmdutil.Takes(cmd, cmdutil.Text)
	cmd.Flags().SetInterspersed(false) // later flags belong to the command
	home, mailbox := bindHome(cmd), bindMailbox(e, cmd, "")
	w := &worker.Worker{Stderr: e.Err}
	cmd.Flags().IntVar(&w.Jobs, "jobs", 1, "run up to this `number` of tasks at once")
	cmd.Flags().DurationVar(&w.Lease, "lease", 45*time.Second, "if this worker dies, its tasks are offered again after at most this `duration`")
	cmd.Flags().DurationVar(&w.Timeout, "timeout", time.Hour, "stop a task's command after this `duration`; 0 means no limit")
	cmdutil.Check(cmd, func(command []string) error { return checkWorker(w, command[0]) })
	cmd.RunE = func(cmd *cobra.Command, command []string) error {
		format, err := config.LogFormat()
		if err != nil {
			return err
		}
		w.Command, w.Log = command, cmdutil.NewLog(format, e.Err, e.Err)
		defer cmdutil.WarnOnHangup(w.Log, "SIGHUP ignored: stop the worker with SIGTERM")()
		w.Open, err = home.serveMailbox(cmd.Context(), mailbox, func(address, dir string) error {
			w.Home = dir
			w.Log.Info("ready", "address", address, "jobs", w.Jobs)
			return nil
		})
		if err != nil {
			return err
		}
		return w.Run(cmd.Context())
	}
	return cmd
}

func checkWorker(w *worker.Worker, program string) error {
	switch {
	case w.Jobs < 1 || w.Jobs > maxJobs:
		return cmdutil.BadValue("--jobs", strconv.Itoa(w.Jobs), fmt.Errorf("must be from 1 to %d", maxJobs))
	case w.Lease < time.Second || w.Lease > host.MaxLease:
		return cmdutil.BadValue("--lease", w.Lease.String(), errors.New("must be from 1s to 24h"))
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
