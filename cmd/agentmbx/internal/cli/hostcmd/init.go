package hostcmd

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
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
must pair with every host again.`,
		Example: `  agentmbx init
  agentmbx init --name laptop --home /srv/agentmbx`,
	}
	at := bindHome(cmd)
	name := cmd.Flags().String("name", "", "`name` of the host (default this machine's hostname)")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o, err := at.hostOptions()
		if err != nil {
			return err
		}
		if *name == "" && !cmd.Flags().Changed("name") {
			machine, err := os.Hostname()
			if *name = deriveHostName(machine); err != nil || *name == "" {
				return cmdutil.Usage(errors.New("cannot derive a host name from this machine's hostname: set --name"))
			}
		}
		if !wire.ValidHostName(*name) {
			return cmdutil.Usage(fmt.Errorf("--name is %s: use 1 to 63 letters, digits, dots, dashes or underscores, starting with a letter or digit", cmdutil.QuoteValue(*name)))
		}
		err = host.Init(cmd.Context(), o, *name)
		if errors.Is(err, host.ErrExists) {
			return cmdutil.Refused(fmt.Errorf("%s: %w: use it, or choose another folder with --home", o.Home, err))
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

// deriveHostName turns a machine name into a valid host name by taking its first label and
// replacing invalid characters. It returns "" if nothing is left.
func deriveHostName(machine string) string {
	label, _, _ := strings.Cut(machine, ".")
	name := strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9', r == '_', r == '-':
			return r
		}
		return '-'
	}, label)
	name = strings.Trim(name, "-_")
	return strings.TrimRight(name[:min(len(name), 63)], "-_")
}
