package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/display"
)

func NewRestore(e cmdutil.Streams) *cobra.Command {
	var o storage.RestoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a stopped relay's store from a backup",
		Long: `Replace the store with the backup in FILE. Stop the relay first. FILE is a path, or a
name or s3:// URL as agentmbx relay backups lists it. A URL without a backup's name means
the newest undamaged backup there.

The restored store gets a new epoch. Senders then resend unconfirmed mail, receivers
read their queues from the start, and duplicates are dropped.

Revocations, denials, key rotations and held items are merged from the current store,
as are newer sender lists, encryption keys and the relay log. Sequence numbers continue
above those of both stores. Enrolments are not merged: hosts that enrolled after the
backup enrol again automatically.

The restore is atomic. The last three replaced stores are kept in the rollback folder
inside the store's folder, and the command prints how to undo the restore. The backup
must be this relay's own; one from before a rekey is bound to the current key. The
relay takes a new backup as soon as it starts.

If the relay key is lost, use --key-lost, and then run agentmbx relay rekey.
MBX_RELAY_KEY and relay.key are then ignored, so they may already hold the new key.

--force is required if the current store is damaged: its readable rows are merged,
and a warning names each table that could not be read in full. It is also required
if the store has a recent heartbeat but no lock file, or if the relay's store
is in the other backend (SQLite or PostgreSQL). It never overrides a running relay,
or a store that cannot be accessed because of its owner or its disk.

With MBX_RELAY_DATABASE_URL, it replaces the store in PostgreSQL, in one transaction.
Stop every replica first. The store's folder needs space for the backup and for a copy
of the replaced store.`,
		Example: `  agentmbx relay restore ./data/backups/FILE.db --store-dir ./data --dry-run
  agentmbx relay restore ./data/backups/FILE.db --store-dir ./data
  agentmbx relay restore s3://BUCKET/PREFIX --store-dir ./data --identity backup.key
  agentmbx relay restore s3://BUCKET/PREFIX/OLD_FINGERPRINT --store-dir ./data --key-lost`,
		Args: cmdutil.NArgs(1, 1, "the backup to restore"),
	}
	cmdutil.Takes(cmd, cmdutil.Backup)
	r := config.Bind(cmd, "store-dir")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show what would change without changing it")
	cmd.Flags().BoolVar(&o.Force, "force", false, "restore even if the current store is damaged or may be in use")
	cmd.Flags().BoolVar(&o.KeyLost, "key-lost", false, "restore without the relay key; run agentmbx relay rekey afterwards")
	cmdutil.File.FlagVar(cmd, &o.Identity, "identity", "", "age identity `file` to decrypt the backup with")
	asJSON := cmdutil.JSONFlag(cmd)
	return r.Builder(e).Run(func(ctx context.Context, s config.Settings, args []string) error {
		file, err := storage.ResolveBackup(ctx, s, args[0])
		if err != nil {
			return err
		}
		return storage.Restore(ctx, e, s, file, o, func(receipt backup.RestoreReceipt) error {
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, receipt)
			}
			return printRestore(e, s, receipt, o)
		})
	})
}

func printRestore(e cmdutil.Streams, s config.Settings, r backup.RestoreReceipt, o storage.RestoreOptions) error {
	dry := o.DryRun
	w := cmdutil.NewTable(e.Out)
	heading := "restored"
	if dry {
		heading = "would restore (nothing was changed)"
	}
	fmt.Fprintf(w, "%s\t%s\n", heading, cmdutil.Printable(r.Source))
	fmt.Fprintf(w, "taken\t%s, %s\n", display.Time(r.TakenAt), display.Ago(time.Duration(r.AgeSeconds)*time.Second))
	to := r.To
	if dry {
		to = "a new one"
	}
	fmt.Fprintf(w, "epoch\t%s -> %s (the backup's: %s)\n", cmp.Or(r.From, "none"), to, r.BackupEpoch)
	if r.Before != nil {
		fmt.Fprintf(w, "before\t%d hosts, %d items, %s\n", r.Before.Enrolments, r.Before.Items, display.Size(r.Before.Bytes))
	} else {
		fmt.Fprintf(w, "before\tno readable store\n")
	}
	fmt.Fprintf(w, "after\t%d hosts, %d items, %s\n", r.After.Enrolments, r.After.Items, display.Size(r.After.Bytes))
	switch {
	case r.Before != nil:
		fmt.Fprintf(w, "newer mail\t%d queued items are not in the backup and must be resent by their senders\n", r.NewerMail)
	case r.NewerMail > 0: // counted in the readable rows of a damaged store
		fmt.Fprintf(w, "newer mail\tat least %d queued items are not in the backup and must be resent by their senders\n", r.NewerMail)
	default:
		fmt.Fprintf(w, "newer mail\tunknown: senders resend any mail that was queued after the backup\n")
	}
	c := r.Carried
	if r.Before == nil && r.From == "" { // the rest can only come from a replaced store
		fmt.Fprintf(w, "merged\t%d revocations, %d denials, %d rotations; later changes to sender lists and held items are unknown\n", c.Revocations, c.Denials, c.Rotations)
	} else {
		fmt.Fprintf(w, "merged\t%d revocations, %d denials, %d rotations, %d sender lists, %d v1 and %d v2 encryption keys,\n", c.Revocations, c.Denials, c.Rotations, c.SenderLists, c.EncAds, c.EncAdRecords)
		fmt.Fprintf(w, "\t%d sequence floors, %d held items, %d discarded items (held now), %d log entries, %d restored paths\n", c.SeqFloors, c.Held, c.Discarded, c.LogLines, c.RestoredPaths)
	}
	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "WARNING\t%s\n", cmdutil.Printable(warning))
	}
	if dry {
		return w.Flush()
	}
	if r.Rollback != "" {
		fmt.Fprintf(w, "rollback\t%s, %s\n", cmdutil.Printable(r.Rollback), display.Size(r.RollbackBytes))
	}
	for _, path := range r.Removed {
		fmt.Fprintf(w, "removed\t%s\n", cmdutil.Printable(path))
	}
	if r.Undo != "" {
		fmt.Fprintf(w, "to go back\t%s\n", cmdutil.Printable(r.Undo))
	}
	next := "start the relay, which takes a backup immediately: " + s.StartCommand()
	if o.KeyLost {
		next = "replace the lost key: agentmbx relay rekey --store-dir " + s.StoreDir
	}
	fmt.Fprintf(w, "next\t%s\n", cmdutil.Printable(next))
	return w.Flush()
}
