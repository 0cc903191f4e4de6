package connect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/ssh"
)

// sshSessionKey is the key of a command's *sshSession in its context. No flag can hold an SSH context.
type sshSessionKey struct{}

// sshSession is the one connection of a command whose context uses SSH.
type sshSession struct {
	client  *api.Client
	connect func() error // connects on its first call
}

// NewTunnel is [NewClient] for a context that uses SSH.
func NewTunnel(server ssh.Server) *api.Client { return api.Tunnel(server.Location(), server.Open) }

// runOverSSH runs a command whose Target is the relay on server. It leaves no ssh running.
func runOverSSH(ctx context.Context, cmd *cobra.Command, server ssh.Server, run func() error) error {
	client, open := NewTunnel(server), server.Open
	if cmdutil.Interactive(cmd.InOrStdin()) {
		open = server.OpenOnTerminal // only now, before any TUI or progress bar has the terminal
	}
	connect := sync.OnceValue(func() error {
		err := client.Connect(ctx, open)
		if ctx.Err() != nil {
			return errors.New("interrupted")
		}
		return classify.Admin(err)
	})
	cmd.SetContext(context.WithValue(ctx, sshSessionKey{}, &sshSession{client, connect}))
	err := run()
	if closeErr := client.Close(); closeErr != nil {
		return errors.Join(err, closeErr)
	}
	return err
}

// sshSession returns nil unless the target's context uses SSH.
func (t *Target) sshSession() *sshSession {
	if t.cmd.Context() == nil {
		return nil
	}
	session, _ := t.cmd.Context().Value(sshSessionKey{}).(*sshSession)
	return session
}

// NewDialStdio returns "relay dial-stdio". Exempt it from [AddSelection], so that the SSH user's
// own contexts cannot send a caller to another relay.
func NewDialStdio(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:    ssh.Command,
		Hidden: true,
		Short:  "Connect standard input and output to the admin socket",
		Long: `A context that was added with --ssh runs this command on the relay's machine. It passes
that context's requests to the admin socket, and names the SSH user in the relay log.
It ignores this machine's contexts.`,
		Example: `  agentmbx relay dial-stdio --store-dir /srv/relay`,
	}
	t := &Target{cmd: cmd, Settings: config.Bind(cmd, "store-dir")}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		bridge := api.Bridge{
			StoreDir: sync.OnceValues(func() (string, error) {
				s, err := t.readChecked(t.Settings.ReadLocation, CheckSocket)
				return s.StoreDir, err
			}),
			Origin:        cmdutil.SSHOrigin(),
			StoppedAdvice: "start it, or add the context again with the right --store-dir",
			DeniedAdvice:  "log in as root or the relay's user, or add the context again with --sudo",
		}
		if os.Geteuid() != 0 {
			bridge.StoppedAdvice += " or, for the service, with --sudo"
		}
		if _, err := fmt.Fprint(e.Out, ssh.Greeting); err != nil {
			return err
		}
		return bridge.Serve(cmd.Context(), stdio{cmdutil.RawInput(e.In), e.Out})
	}
	return cmd
}

// stdio is a stream that ends with the process.
type stdio struct {
	io.Reader
	io.Writer
}

func (stdio) Close() error { return nil }
