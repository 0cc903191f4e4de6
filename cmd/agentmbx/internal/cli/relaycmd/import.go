package relaycmd

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
)

func NewImport(e cmdutil.Streams) *cobra.Command {
	var o storage.ImportOptions
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Take over the store of a TypeScript AgentMBX relay",
		Long: `Make a new store out of the relay.db of a TypeScript AgentMBX relay (schema 1 or
2), which has to be stopped: the same relay key, epoch and sequence numbers, every
queued item byte for byte, who is enrolled and revoked, sender lists, sealing keys,
dedup and log. No host notices. FILE is only read; with a log beside it (a relay
that was killed leaves FILE-wal) both are read from a private copy.

The relay's key is that of --key, else MBX_RELAY_KEY, else relay.key in the store's
folder, else relay.key beside FILE. It has to be the store's own; out of a file it
is written to the new store's relay.key.

Nothing is overwritten: a folder that has a store is refused. What cannot be taken
over is refused with the name of its table and row, and leaves nothing.`,
		Example: `  agentmbx relay import /data/relay.db --key /data/relay.key --store-dir ./data --dry-run
  agentmbx relay import /data/relay.db --key /data/relay.key --store-dir ./data`,
		Args: cmdutil.NArgs(1, 1, "the relay.db to import"),
	}
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().StringVar(&o.KeyFile, "key", "", "`file` with that relay's private key")
	cmd.Flags().BoolVar(&o.Force, "force", false, "go on though that relay gave a sign of life in the last 90 seconds")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "say what would come over, change nothing")
	asJSON := cmdutil.JSONFlag(cmd)
	r.Run(func(s config.Settings, args []string) (err error) {
		if o.File, err = filepath.Abs(args[0]); err != nil {
			return err
		}
		f, err := storage.Import(cmd.Context(), e, s, o)
		if err != nil {
			return err
		}
		if *asJSON {
			return cmdutil.PrintJSON(e.Out, f)
		}
		return printImport(e, f)
	})
	return cmd
}

func printImport(e cmdutil.Streams, f storage.ImportResult) error {
	w := cmdutil.NewTable(e.Out)
	did := "imported"
	if f.DryRun {
		did = "would import"
	}
	fmt.Fprintf(w, "%s\t%s (schema %d) into %s\n", did, f.Source, f.Schema, f.Dir)
	fmt.Fprintf(w, "relay key\t%s (from %s)\n", f.Fingerprint, f.KeySource)
	fmt.Fprintf(w, "epoch\t%s, as it was\n", f.Epoch)
	fmt.Fprintf(w, "hosts\t%d, %d of them revoked\n", f.Enrolments, f.Revoked)
	fmt.Fprintf(w, "queued\t%d items, %d bytes\n", f.Items, f.ItemBytes)
	fmt.Fprintf(w, "dedup\t%d rows, %d added\n", f.Dedup, f.DedupAdded)
	fmt.Fprintf(w, "records\t%d sender lists, %d and %d sealing keys (v1 and v2), %d not signed by their host\n",
		f.SenderLists, f.EncAds, f.EncAdRecords, f.Unsigned)
	fmt.Fprintf(w, "log\t%d lines, %d restored paths\n", f.LogLines, f.RestoredPaths)
	for _, warning := range f.Warnings {
		fmt.Fprintf(w, "WARNING\t%s\n", cmdutil.Printable(warning))
	}
	next := "agentmbx relay serve --store-dir " + f.Dir
	if f.DryRun {
		next = "the same without --dry-run"
	}
	fmt.Fprintf(w, "next\t%s\n", next)
	if !f.DryRun {
		fmt.Fprintf(w, "\twithin 10 minutes, or the epoch is new: harmless, hosts push and pull again\n")
	}
	return w.Flush()
}
