package admincmd

import (
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminBackups(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "backups",
		Short: "List or download backups",
		Long: `List the backups in the backup folder and the bucket, newest first. Prefer
"relay backups", which does the same. "relay backup" takes one, and "relay verify" checks one.
To restore one, see agentmbx relay restore -h.`,
		Example: `  agentmbx relay admin backups --store-dir ./data`,
	}, cmdutil.Unlisted(newAdminBackupsRun(e)), cmdutil.Unlisted(newAdminBackupsVerify(e)), newAdminBackupsDownload(e))
	return backupcmd.BindList(e, cmd)
}

func newAdminBackupsRun(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Take a backup now and verify it",
		Long: `Take a backup into the backup folder now and verify it. Prefer "relay backup", which
does the same.`,
		Example: `  agentmbx relay admin backups run --store-dir ./data --json`,
	}
	return backupcmd.BindBackup(e, cmd)
}

func newAdminBackupsVerify(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Check a backup in full",
		Long: `Check a backup in full. FILE is the name of a backup, "latest", an absolute
path, or an s3:// URL in the relay's bucket. With a remote relay, a file on this machine
is verified here. The exit code is 5 if the file is damaged, 4 if it is missing, and 2 if
it is encrypted and no age identity is given.

Prefer "relay verify", which makes the same checks and also works without a store.`,
		Example: `  agentmbx relay admin backups verify relay-20261130T031700Z-000017.db --store-dir ./data
  agentmbx relay admin backups verify /mnt/usb/relay.db --json`,
		Args: cmdutil.NArgs(1, 1, "the name of a backup"),
	}
	cmdutil.Takes(cmd, cmdutil.Backup)
	return backupcmd.BindVerify(e, cmd, true)
}
