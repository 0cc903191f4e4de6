// Package hostcmd implements the commands of a host.
package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/worker"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// homeFlag is the --home flag, which selects the host's folder.
type homeFlag struct {
	dir       string
	cmd       *cobra.Command
	isSet     bool // the command has set dir, which is not the flag's value
	temporary bool // dir is the temporary home of a job
}

// bindHome adds the --home flag to cmd.
func bindHome(cmd *cobra.Command) *homeFlag {
	f := &homeFlag{cmd: cmd}
	cmdutil.Folder.FlagVar(cmd, &f.dir, "home", "", "`folder` of the host (default MBX_HOME, else ~/.agentmbx)")
	cmdutil.Check(cmd, func([]string) error {
		if f.reportsWaits() {
			cmd.SetContext(cmdutil.NoticeSlowRequests(cmd.Context(), cmd.ErrOrStderr(), slowResponse))
		}
		return nil
	})
	return f
}

const slowResponse = 3 * time.Second

// reportsWaits reports whether the command says what it is waiting for. The daemon has a log instead.
func (f *homeFlag) reportsWaits() bool { return f.cmd.Name() != "daemon" }

// hostOptions builds the host's options from --home and the environment. A bad value is a
// usage error that names its flag or variable.
func (f *homeFlag) hostOptions() (host.Options, error) {
	if err := config.CheckHostVariables(); err != nil {
		return host.Options{}, errkind.Usage(err)
	}
	o := host.Options{Version: cmdutil.Version, Temporary: f.temporary}
	if f.reportsWaits() {
		o.OnLockWait = func() { f.cmd.PrintErrln("waiting for another process that is writing to host.db") }
	}
	dir := f.dir
	var err error
	if f.isSet || f.cmd.Flags().Changed("home") {
		if dir == "" {
			return o, errkind.Usage(errors.New("--home is empty: expected a folder"))
		}
	} else if dir, err = cmdutil.EnvPath("MBX_HOME"); err != nil {
		return o, err
	} else if dir == "" {
		user, err := os.UserHomeDir()
		if err != nil {
			return o, errkind.Usage(errors.New("cannot find your home folder: set --home or MBX_HOME"))
		}
		dir = filepath.Join(user, ".agentmbx")
	}
	if o.Home, err = filepath.Abs(dir); err != nil {
		return o, err
	}
	o.WorkerLocks = func() ([]host.WorkerLock, error) { return worker.Locks(o.Home) }
	if url := input.Trim(os.Getenv("MBX_RELAY_URL")); url != "" {
		if o.RelayURL, err = host.ParseRelayURL(url); err != nil {
			return o, errkind.Usage(fmt.Errorf("MBX_RELAY_URL is %w", err)) // omit the value, which may contain a password
		}
	}
	o.TokenCommand = strings.TrimRight(os.Getenv(config.EnvTokenCommand), "\r\n")
	if o.TokenFile, err = cmdutil.EnvPath(config.EnvTokenFile); err != nil {
		return o, err
	}
	return o, nil
}

// onHost returns the builder of a command that works on the host in --home.
func onHost(e cmdutil.Streams, cmd *cobra.Command) cmdutil.Builder[*host.Host] {
	return onLoggingHost(e, cmd, nil)
}

// onLoggingHost is like onHost, but the host logs to log.
func onLoggingHost(e cmdutil.Streams, cmd *cobra.Command, log *slog.Logger) cmdutil.Builder[*host.Host] {
	home := bindHome(cmd)
	return cmdutil.Builder[*host.Host]{Streams: e, Cmd: cmd, Open: func(ctx context.Context, fn func(*host.Host) error) error {
		return home.withHost(ctx, log, func(h *host.Host, _ string) error { return fn(h) })
	}}
}

// withHost opens the host with the given logger and calls fn with the host and its folder.
func (f *homeFlag) withHost(ctx context.Context, log *slog.Logger, fn func(h *host.Host, dir string) error) error {
	h, dir, err := f.openHost(ctx, log)
	if err != nil {
		return err
	}
	return hostError(errors.Join(fn(h, dir), h.Close()))
}

// openHost returns the host, which the caller must close, and its folder.
func (f *homeFlag) openHost(ctx context.Context, log *slog.Logger) (*host.Host, string, error) {
	o, err := f.hostOptions()
	if err != nil {
		return nil, "", err
	}
	o.Log, o.UseSIGIO = log, true
	o.IsOwnTask = func(mailbox, id string) (bool, error) { return worker.IsOwnTask(o.Home, mailbox, id) }
	o.CanInterrupt = func(mailbox, id string) (bool, error) { return worker.HasTask(o.Home, mailbox, id) }
	h, err := host.Open(ctx, o)
	if err != nil {
		return nil, "", hostError(fmt.Errorf("%s: %w", o.Home, err))
	}
	return h, o.Home, nil
}

// hostError classifies a host's error, and adds the next step to some.
func hostError(err error) error {
	switch {
	case errkind.Of(err) != errkind.ErrFailed:
		return err
	case errors.Is(err, host.ErrNotQuarantined):
		err = fmt.Errorf("%w: see agentmbx relay quarantine", err)
	case errors.Is(err, host.ErrPairRefused):
		err = fmt.Errorf("%w: run agentmbx pair there again", err)
	case errors.Is(err, host.ErrNoHome), errors.Is(err, host.ErrRelayUnusable):
		err = noteSandbox(err)
	}
	return host.Classify(err)
}

// sandboxes lists the variables that AI clients set only for a command in their sandbox.
var sandboxes = []struct{ variable, client string }{
	{"CODEX_SANDBOX", "Codex"},
	{"CODEX_SANDBOX_NETWORK_DISABLED", "Codex"},
	{"SANDBOX_RUNTIME", "Claude Code"},
}

// noteSandbox names the sandbox that this command runs in, if any. Use it for an error whose usual
// advice would be wrong there.
func noteSandbox(err error) error {
	for _, s := range sandboxes {
		if os.Getenv(s.variable) != "" {
			return fmt.Errorf("%w; this command runs in the sandbox of %s, which may hide the host's folder or block the network: "+
				"run it outside the sandbox, or use the MCP tools (see docs/hosts/mcp.md)", err, s.client)
		}
	}
	return err
}
