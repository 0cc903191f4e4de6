package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// initOutput is what `init --json` prints.
type initOutput struct {
	Host        string         `json:"host"`
	Fingerprint string         `json:"fingerprint"`
	Key         wire.PublicKey `json:"host_pubkey"`
	Home        string         `json:"home"`
}

func NewInit(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Set up this machine as a host",
		Long: `Create a host: its keys, its database and a mailbox named owner. Other hosts identify
it by the fingerprint that this command prints. Back up keys.json: if you lose it, you
must pair with every host again.

AgentMBX 0.5.x hosts accept only names of 2 to 40 lower-case letters, digits or dashes.
The default name is one of those; any other name gets a warning.`,
		Example: `  agentmbx init
  agentmbx init --name laptop --home /srv/agentmbx`,
	}
	at := bindHome(cmd)
	name := cmdutil.Word.Flag(cmd, "name", "", "`name` of the host (default this machine's hostname, in lower case)")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o, err := at.hostOptions()
		if err != nil {
			return err
		}
		if *name == "" && cmd.Flags().Changed("name") {
			return badHostName("")
		}
		err = createHost(cmd.Context(), e, o, *name)
		if errors.Is(err, host.ErrExists) {
			return errkind.Refused(fmt.Errorf("%s: %w: use it, or choose another folder with --home", o.Home, err))
		}
		if err != nil {
			return hostError(err)
		}
		return at.withHost(cmd.Context(), nil, func(h *host.Host, _ string) error {
			f := initOutput{Host: h.Name(), Fingerprint: h.Key().Fingerprint(), Key: h.Key(), Home: o.Home}
			return cmdutil.Textf(f, "host         %s\nfingerprint  %s\nhome         %s\n", f.Host, f.Fingerprint, f.Home).Write(e, *asJSON)
		})
	}
	return cmd
}

// createHost creates a host in o.Home. An empty name is derived from the machine's hostname.
// It warns on e.Err if 0.5.x hosts would refuse the name or the home is on a network share. It
// returns host.ErrExists, without changing anything, if the home already has a host.
func createHost(ctx context.Context, e cmdutil.Streams, o host.Options, name string) error {
	if name == "" {
		machine, err := os.Hostname()
		name = deriveHostName(machine)
		if err != nil || name == "" {
			return errkind.Usage(errors.New("cannot derive a host name from this machine's hostname: set --name"))
		}
	}
	if !wire.ValidHostName(name) {
		return badHostName(name)
	}
	if err := host.Init(ctx, o, name); err != nil {
		return err
	}
	cmdutil.WarnOfShare(e, o.Home, "MBX_HOME")
	if !wire.ValidAgentName(name) { // 0.5.x applies the rule for agent names to hosts too
		fmt.Fprintf(e.Err, "warning: AgentMBX 0.5.x hosts cannot pair with a host named %s: they accept only 2 to 40 lower-case letters, digits or dashes\n", name)
	}
	return nil
}

func badHostName(name string) error {
	return errkind.Usage(fmt.Errorf("--name is %s: use 1 to 63 letters, digits, dots, dashes or underscores, starting with a letter or digit", cmdutil.QuoteValue(name)))
}

// deriveHostName turns the first label of a machine's name into a host name that 0.5.x hosts
// accept. It returns "" if the label has no ASCII letter or digit.
func deriveHostName(machine string) string {
	label, _, _ := strings.Cut(strings.ToLower(machine), ".")
	name := strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z', '0' <= r && r <= '9':
			return r
		}
		return '-'
	}, label)
	name = strings.TrimLeft(name, "-")
	name = strings.TrimRight(name[:min(len(name), 40)], "-")
	if len(name) == 1 {
		return "host-" + name
	}
	return name
}
