package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// restoreCommand is one run of "relay restore".
type restoreCommand struct {
	restore.Options
	e       cmdutil.Streams
	cmd     *cobra.Command
	target  *connect.Target
	flags   *cmdutil.ActionFlags
	restart bool
	details bool
	upload  bool

	identityFile string         // --identity
	identityText string         // for a running relay, if there is no --identity
	label        string         // see relayLabel
	shownRows    describe.Facts // of the plan, on a terminal
}

func NewRestore(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a relay's store from a backup",
		Long: `Replace the store with the backup in FILE. FILE is a path, "latest", or a name or s3://
URL as agentmbx relay backups lists it. A URL without a backup's name means the newest
undamaged backup there.

A damaged copy is marked, even with --dry-run, and the same backup's copy in the bucket or
the backup folder is tried. If both are damaged, "latest" uses an older backup, and warns.

A running relay requires --restart. It checks the backup, the key and the free space
while it serves. The command shows the plan and asks; the relay then restarts itself and
restores. If that fails, it serves the old store. A remote relay requires full access,
and FILE is one of its listed backups or rollback copies. --dry-run shows only the plan.
If no relay is running, the command restores the store itself. On a terminal, it first
shows the plan and asks, unless you give --yes.

With --upload, FILE is on this machine, and is sent to the remote relay with its
manifest. If the upload is interrupted, repeat the command to continue it.

A terminal shows a summary of what changes. --details, a pipe and --json show every row.

The restored store gets a new epoch. Senders then resend unconfirmed mail, receivers
read their queues from the start, and duplicates are dropped.

Revocations, denials, key rotations and mail are merged from the current store,
as are newer sender lists, encryption keys and the relay log. Sequence numbers continue
above those of both stores. Enrolments are not merged: hosts that enrolled after the
backup enrol again automatically. If the store is lost or damaged, the waiting mail in
the bucket is merged too.

The restore is atomic. The store that it replaces is kept in the rollback folder
inside the store's folder, and the command prints how to undo the restore. The backup
must be this relay's own; one from before a rekey is bound to the current key. The
relay then takes a new backup; a large one first lets its hosts reconnect.

If the relay key is lost, use --key-lost, and then run agentmbx relay rekey.
MBX_RELAY_KEY and relay.key are then ignored, so they may already hold the new key.

--force is required if the current store is damaged: its readable rows are merged,
and a warning names each table that could not be read in full. It is also required
if the store has a recent heartbeat but no lock file, or if the relay's store
is in the other backend (SQLite or PostgreSQL). It never overrides a running relay,
or a store that cannot be accessed because of its owner or its disk.

With MBX_RELAY_DATABASE_URL, it replaces the store in PostgreSQL, in one transaction.
Stop every replica first: they refuse --restart. The store's folder needs space for the
backup and for a copy of the replaced store.`,
		Example: `  agentmbx relay restore latest --restart
  agentmbx relay restore ~/relay-backups/FILE.db.age --upload --restart --context NAME
  agentmbx relay restore ./data/backups/FILE.db --store-dir ./data --dry-run
  agentmbx relay restore ./data/backups/FILE.db --store-dir ./data
  agentmbx relay restore s3://BUCKET/PREFIX --store-dir ./data --identity backup.key
  agentmbx relay restore s3://BUCKET/PREFIX/OLD_FINGERPRINT --store-dir ./data --key-lost`,
		Args: backupArg("restore"),
	}
	cmdutil.Takes(cmd, cmdutil.Backup)
	c := &restoreCommand{e: e, cmd: cmd, target: connect.Bind(cmd), flags: cmdutil.BindAction(cmd, false)}
	cmd.Flag("reason").Usage += ", if the relay restarts"
	cmd.Flags().BoolVar(&c.restart, "restart", false, "have the running relay restart itself to restore")
	cmd.Flags().BoolVar(&c.details, "details", false, "on a terminal, show the file, the epochs and every count")
	cmd.Flags().BoolVar(&c.Force, "force", false, "restore even if the current store is damaged or may be in use")
	cmd.Flags().BoolVar(&c.KeyLost, "key-lost", false, "restore without the relay key; run agentmbx relay rekey afterwards")
	bindUpload(cmd, &c.upload)
	cmdutil.File.FlagVar(cmd, &c.identityFile, "identity", "", "age identity `file` to decrypt the backup with")
	return c.target.SettingsBuilder(e).Run(func(ctx context.Context, s config.Settings, args []string) error {
		c.DryRun = c.flags.DryRun
		c.label = c.relayLabel(s)
		advisor := &backup.Reclaimer{Folder: &backup.Folder{StoreDir: s.StoreDir}, Source: args[0]}
		return classify.Admin(advisor.Explain(c.run(ctx, s, args[0])))
	})
}

func (c *restoreCommand) run(ctx context.Context, s config.Settings, name string) (err error) {
	if c.upload {
		if name, err = uploadPath(name); err != nil {
			return err
		}
	}
	switch {
	case name == "":
		return errkind.Usage(errors.New("FILE is empty"))
	case c.KeyLost && c.restart:
		return errkind.Usage(errors.New("--key-lost cannot be combined with --restart: a running relay has its key"))
	case c.target.Remote():
		return c.onRemote(ctx, name)
	case storage.Locate(s).Shared() && c.restart:
		return admin.ErrRestoreReplicas
	case storage.Locate(s).Shared():
		return c.onStore(ctx, s, name)
	}
	relay, err := storage.Dial(ctx, s.StoreDir)
	switch {
	case err != nil && c.restart:
		return err
	case relay == nil: // the store's lock guards against a relay that does not respond
		return c.onStore(ctx, s, name)
	case c.asksRelay():
		cmdutil.SetRelay(c.cmd, s.StoreName())
		return c.viaSocket(ctx, s, relay, name)
	}
	who := "a relay"
	if holder, held, err := sqlite.ReadHolder(s.StoreDir); err == nil && held {
		who = fmt.Sprintf("a relay (pid %d)", holder.PID)
	}
	return c.refuseRunning(who+" is serving "+s.StoreDir, name, s.StoreDir)
}

// asksRelay reports whether the flags allow a running relay to do the work.
func (c *restoreCommand) asksRelay() bool {
	if c.KeyLost {
		return false
	}
	return c.restart || c.DryRun
}

func (c *restoreCommand) onRemote(ctx context.Context, name string) error {
	if !c.asksRelay() {
		return c.refuseRunning("the relay "+cmdutil.RelayName(c.cmd)+" is selected, but without --restart this command works only on a relay's own machine, with --store-dir", name, "")
	}
	relay, err := c.target.Client()
	if err != nil {
		return err
	}
	if c.upload {
		return c.viaUpload(ctx, relay, name)
	}
	return withUploadAdvice(c.e, name, func() error { return c.viaRelay(ctx, relay, admin.RestoreAction{Name: name}) })
}

// onStore restores the store of a stopped relay.
func (c *restoreCommand) onStore(ctx context.Context, s config.Settings, name string) error {
	file, err := storage.ResolveBackup(ctx, io.Discard, s, name)
	if err != nil {
		return err
	}
	c.IsLatest, c.OtherIdentity = restore.MeansLatest(name, file), c.identityFile != ""
	// A dry run and its restore share the identities, because a pipe can be read only once.
	if c.Identities, err = s.Identities(c.identityFile); err != nil {
		return err
	}
	if err := c.confirmStopped(ctx, s, file); err != nil {
		return errkind.With(errkind.Of(err), err)
	}
	next := "start the relay, which will take a backup: " + s.StartCommand()
	if c.KeyLost {
		next = "replace the lost key: " + s.RekeyCommand()
	}
	err = storage.Restore(ctx, c.e, s, file, c.Options, func(r restore.Receipt) error { return c.print(r, next) })
	return errkind.With(errkind.Of(err), err) // it is classified already
}

// confirmStopped shows the plan and asks, on a terminal. A script needs no --yes for a stopped relay.
func (c *restoreCommand) confirmStopped(ctx context.Context, s config.Settings, file string) error {
	if c.DryRun || c.flags.Yes || !cmdutil.Interactive(c.e.In) {
		return nil
	}
	cmdutil.SetRelay(c.cmd, s.StoreName())
	c.Checked = new(backup.CheckCache)
	preview := c.Options
	preview.DryRun, preview.IsPlan = true, true
	return storage.Restore(ctx, c.e, s, file, preview, func(plan restore.Receipt) error {
		return c.confirmPlan(plan, "replace the store in "+s.StoreName()+", where no relay is running")
	})
}

func (c *restoreCommand) refuseRunning(why, name, storeDir string) error {
	command := c.restartCommand(name, storeDir)
	if c.upload {
		command += " --upload"
	}
	if c.Force {
		command += " --force"
	}
	return errkind.Refused(fmt.Errorf("RELAY_RUNNING: %s; to have the relay check the backup, restart and restore, run: %s", why, command))
}

// restartCommand returns the command that restores a backup into the same running relay.
func (c *restoreCommand) restartCommand(name, storeDir string) string {
	command := describe.RestartCommand(name, c.e.Target.Pinned(storeDir))
	if c.identityFile != "" { // a rollback copy needs it too, for the revocations in the bucket
		command += " --identity " + input.ShellQuote(c.identityFile)
	}
	return command
}
