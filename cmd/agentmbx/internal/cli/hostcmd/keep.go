package hostcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
)

func NewRotateKey(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate-key",
		Short: "Replace this host's keys",
		Long: `Replace this host's keys. Mail encrypted for the old keys can still be read. Paired
hosts learn the new key from the relay or over the LAN; older versions learn it
only over the LAN. Back up keys.json afterwards: earlier copies stop working.`,
		Example: `  agentmbx rotate-key`,
	}
	at := bindHome(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.with(cmd.Context(), func(here *host.Host) error {
			r, err := here.RotateKey(cmd.Context())
			if err != nil {
				return err
			}
			if r.Warning != "" {
				fmt.Fprintln(e.Err, "warning:", r.Warning)
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, r)
			}
			if r.Resumed {
				fmt.Fprintln(e.Err, "finished a rotation that was interrupted earlier")
			}
			_, err = fmt.Fprintf(e.Out, "fingerprint  %s\npeers        %d to notify\n", r.Fingerprint, r.Peers)
			return err
		})
	}
	return cmd
}

func NewPrune(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Remove old, acked mail and free its disk space",
		Long: `Remove old messages that are acked in every mailbox here, and free their disk
space. Mail that is queued or waiting for confirmation is kept. The first run
rewrites host.db and requires free space of up to twice the remaining mail.`,
		Example: `  agentmbx prune --older-than 30d`,
	}
	at := bindHome(cmd)
	older := cmd.Flags().String("older-than", "", "remove mail older than this `age`, such as 30d or 12h")
	asJSON := cmdutil.JSONFlag(cmd)
	_ = cmd.MarkFlagRequired("older-than") // fails only for a flag that is not there
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		age, err := cmdutil.Duration("--older-than", *older, true)
		if err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			p, err := here.Prune(cmd.Context(), age)
			if err != nil {
				return err
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, p)
			}
			_, err = fmt.Fprintf(e.Out, "removed %d; kept %d in transit, %d not acked\n", p.Removed, p.Kept.Outbox, p.Kept.Open)
			return err
		})
	}
	return cmd
}
