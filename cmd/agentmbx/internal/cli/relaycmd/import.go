package relaycmd

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func NewImport(e cmdutil.Streams) *cobra.Command {
	var o storage.ImportOptions
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Import the store of a TypeScript AgentMBX relay",
		Long: `Create a store from the relay.db or a backup of a TypeScript AgentMBX relay (schema 1
or 2). Stop that relay first. The import preserves the relay key, sequence numbers,
queued items (byte for byte), enrolments, revocations, sender lists, encryption keys,
dedup records and log, so hosts need no change. It starts a new epoch, so they resend
unconfirmed mail. FILE is never modified. If a killed relay left FILE-wal beside it,
both are read from a private copy.

The relay key comes from the first of --key, MBX_RELAY_KEY, relay.key in the store's
folder, and relay.key beside FILE. It must be the key of the imported store. A key
read from a file is copied to the new store's relay.key.

The command refuses a folder that already has a store. If a row cannot be imported,
the error names its table and row, and nothing is left behind.`,
		Example: `  agentmbx relay import /data/relay.db --key /data/relay.key --store-dir ./data --dry-run
  agentmbx relay import /data/relay.db --key /data/relay.key --store-dir ./data`,
		Args: cmdutil.NArgs(1, 1, "the relay.db to import"),
	}
	cmdutil.Takes(cmd, cmdutil.File)
	cmdutil.File.FlagVar(cmd, &o.KeyFile, "key", "", "`file` with the old relay's private key")
	cmd.Flags().BoolVar(&o.Force, "force", false, "import even if the old relay was active in the last 90 seconds")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show what would be imported without changing anything")
	return config.Bind(cmd, "store-dir").Builder(e).Report(func(ctx context.Context, s config.Settings, args []string) (_ *cmdutil.Result, err error) {
		if o.File, err = filepath.Abs(args[0]); err != nil {
			return nil, err
		}
		r, err := storage.Import(ctx, e, s, o)
		return cmdutil.Render(r, printImport), err
	})
}

func printImport(e cmdutil.Streams, r storage.ImportResult) error {
	w := cmdutil.NewTable(e.Out)
	verb, epoch := "imported", r.Epoch
	if r.DryRun {
		verb, epoch = "would import", "a new one"
	}
	fmt.Fprintf(w, "%s\t%s (schema %d) into %s\n", verb, r.Source, r.Schema, r.Dir)
	fmt.Fprintf(w, "relay key\t%s (from %s)\n", r.Fingerprint, r.KeySource)
	fmt.Fprintf(w, "epoch\t%s, which replaces %s: hosts resend unconfirmed mail\n", epoch, r.SourceEpoch)
	fmt.Fprintf(w, "hosts\t%d, %d of them revoked\n", r.Enrolments, r.Revoked)
	fmt.Fprintf(w, "queued\t%s, %s\n", display.Plural(r.Items, "item"), display.Size(r.ItemBytes))
	fmt.Fprintf(w, "dedup\t%s, %d added\n", display.Plural(r.Dedup, "row"), r.DedupAdded)
	fmt.Fprintf(w, "records\t%s, %d v1 and %s, %d skipped as not signed by their host\n",
		display.Plural(r.SenderLists, "sender list"), r.EncAds, display.Plural(r.EncAdRecords, "v2 encryption key"), r.Unsigned)
	fmt.Fprintf(w, "log\t%s, %s\n", display.PluralOf(r.LogLines, "entry", "entries"), display.Plural(r.RestoredPaths, "restored path"))
	for _, warning := range e.SuggestAll(r.Warnings) {
		fmt.Fprintf(w, "WARNING\t%s\n", cmdutil.Printable(warning))
	}
	next := config.Settings{StoreDir: r.Dir}.StartCommand()
	if r.DryRun {
		next = "run the command without --dry-run"
	}
	fmt.Fprintf(w, "next\t%s\n", next)
	return w.Flush()
}
