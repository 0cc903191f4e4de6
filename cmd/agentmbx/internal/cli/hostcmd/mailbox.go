package hostcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

// mailboxList is what `mailbox --json` prints.
type mailboxList struct {
	Mailboxes []host.Mailbox `json:"mailboxes"`
}

func NewMailbox(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "mailbox",
		Short: "List the mailboxes of this host",
		Example: `  agentmbx mailbox
  agentmbx mailbox add reviewer --role review`,
	}, newMailboxAdd(e))
	at := bindHome(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.with(cmd.Context(), func(here *host.Host) error {
			boxes, err := here.Mailboxes(cmd.Context())
			if err != nil {
				return err
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, mailboxList{boxes})
			}
			w := cmdutil.NewTable(e.Out)
			fmt.Fprintln(w, "NAME\tOPEN\tROLES")
			for _, b := range boxes {
				fmt.Fprintf(w, "%s\t%d\t%s\n", b.Name, b.Open, strings.Join(b.Roles, ", "))
			}
			return w.Flush()
		})
	}
	return cmd
}

func newMailboxAdd(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a mailbox or change its roles",
		Long: `Create a mailbox, or change the roles of an existing one. It then receives mail that
this host or a paired host sends to its bare name, or to role:NAME for one of its
roles. Mail sent to name@thishost creates the mailbox automatically.

--role replaces the mailbox's roles. Without --role they are kept, so you cannot
remove the last role.`,
		Example: `  agentmbx mailbox add reviewer --role review --role triage`,
		Args:    cmdutil.NArgs(1, 1, "the name of a mailbox"),
	}
	at := bindHome(cmd)
	roles := cmd.Flags().StringArray("role", nil, "role to give the mailbox; may be repeated")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.with(cmd.Context(), func(here *host.Host) error {
			if err := here.AddMailbox(cmd.Context(), args[0], *roles); err != nil {
				return err
			}
			boxes, err := here.Mailboxes(cmd.Context())
			if err != nil {
				return err
			}
			for _, b := range boxes {
				if b.Name != args[0] {
					continue
				}
				if *asJSON {
					return cmdutil.PrintJSON(e.Out, b)
				}
				line := "mailbox " + b.Name
				if len(b.Roles) > 0 {
					line += ", roles " + strings.Join(b.Roles, ", ")
				}
				_, err := fmt.Fprintln(e.Out, line)
				return err
			}
			return nil
		})
	}
	return cmd
}
