package backupcmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewRestore(e cmdutil.Streams) *cobra.Command {
	var o storage.RestoreOptions
	cmd := &cobra.Command{
		Annotations: map[string]string{cmdutil.AcceptsBucket: "yes"},

		Use:   "restore FILE",
		Short: "Make the store what a backup holds; the relay is stopped for it",
		Long: `Make the store what the backup in FILE holds, under a new epoch: senders push again
what is not confirmed, receivers read from the start, and dedup keeps both harmless.

What was taken away since the backup stays taken away: revoked and denied hosts,
keys that were rotated, items that are held. Sequence numbers go on above both
stores, newer sender lists and sealing keys and the log come along; enrolments do
not, those hosts enrol anew by themselves.

It is all or nothing. The replaced store is kept in the folder rollback of the
store's, the last three of them, and the command that goes back is printed. A
store restores only its own backups, including those from before a rekey, which
are bound to the current key. The next start of the relay takes a backup at once.

--force is required if the current store is damaged: its readable rows are merged,
and a warning names each table that could not be read in full. It is also required
if the store has a fresh heartbeat but never had a lock file, or if the relay's store
is in the other backend (SQLite or PostgreSQL). It never overrides a running relay,
or a store that is only unreachable (its owner, its device).

With MBX_RELAY_DATABASE_URL, it replaces the store in PostgreSQL, in one transaction.
Stop every replica first. The store's folder needs space for the backup and for a copy
of the replaced store.`,
		Example: `  agentmbx relay restore ./data/backups/FILE.db --store-dir ./data --dry-run
  agentmbx relay restore ./data/backups/FILE.db --store-dir ./data`,
		Args: cmdutil.NArgs(1, 1, "the backup to restore"),
	}
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "say what would happen, change nothing")
	cmd.Flags().BoolVar(&o.Force, "force", false, "go on though the current store is damaged or may be in use")
	cmd.Flags().StringVar(&o.Identity, "identity", "", "`file` of age identities that opens an encrypted backup")
	asJSON := cmdutil.JSONFlag(cmd)
	r.Run(func(s config.Settings, args []string) error {
		file, err := locate(args[0])
		if err != nil {
			return err
		}
		return storage.Restore(cmd.Context(), e, s, file, o, func(receipt backup.RestoreReceipt) error {
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, receipt)
			}
			return printRestore(e, s, receipt, o.DryRun)
		})
	})
	return cmd
}

func printRestore(e cmdutil.Streams, s config.Settings, r backup.RestoreReceipt, dry bool) error {
	w := cmdutil.NewTable(e.Out)
	heading := "restored"
	if dry {
		heading = "would restore (nothing was changed)"
	}
	fmt.Fprintf(w, "%s\t%s\n", heading, cmdutil.Printable(r.Source))
	fmt.Fprintf(w, "taken\t%s, %s\n", wire.FormatTime(r.TakenAt), ago(r.AgeSeconds))
	from := r.From
	if from == "" {
		from = "none"
	}
	to := r.To
	if dry {
		to = "a new one"
	}
	fmt.Fprintf(w, "epoch\t%s -> %s (the backup's: %s)\n", from, to, r.BackupEpoch)
	if r.Before != nil {
		fmt.Fprintf(w, "before\t%d hosts, %d items, %d bytes\n", r.Before.Enrolments, r.Before.Items, r.Before.Bytes)
	} else {
		fmt.Fprintf(w, "before\tno store that could be read\n")
	}
	fmt.Fprintf(w, "after\t%d hosts, %d items, %d bytes\n", r.After.Enrolments, r.After.Items, r.After.Bytes)
	fmt.Fprintf(w, "newer mail\t%d queued items must come back from their senders\n", r.NewerMail)
	c := r.Carried
	fmt.Fprintf(w, "carried\t%d revocations, %d denials, %d rotations, %d sender lists, %d v1 keys, %d enc ads,\n", c.Revocations, c.Denials, c.Rotations, c.SenderLists, c.EncAds, c.EncAdRecords)
	fmt.Fprintf(w, "\t%d sequence floors, %d held items, %d discarded items (held now), %d log lines, %d restored paths\n", c.SeqFloors, c.Held, c.Discarded, c.LogLines, c.RestoredPaths)
	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "WARNING\t%s\n", cmdutil.Printable(warning))
	}
	if dry {
		return w.Flush()
	}
	if r.Rollback != "" {
		fmt.Fprintf(w, "rollback\t%s, %d bytes\n", cmdutil.Printable(r.Rollback), r.RollbackBytes)
	}
	if r.Undo != "" {
		fmt.Fprintf(w, "to go back\t%s\n", cmdutil.Printable(r.Undo))
	}
	fmt.Fprintf(w, "next\tstart the relay; it takes a backup at once: agentmbx relay serve --store-dir %s\n", cmdutil.Printable(s.StoreDir))
	return w.Flush()
}

func ago(seconds int64) string {
	d := time.Duration(seconds) * time.Second
	if d < 0 {
		return (-d).String() + " in the future"
	}
	return d.String() + " ago"
}
