package admincmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminBackups(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "backups",
		Short: "List, take, verify or download backups",
		Long: `List the backups in the backup folder and the bucket, newest first.
To restore one, stop the relay: see agentmbx relay restore -h.`,
		Example: `  agentmbx relay admin backups --store-dir ./data
  agentmbx relay admin backups run`,
	}, newAdminBackupsRun(e), newAdminBackupsVerify(e), newAdminBackupsDownload(e))
	at := connect.Bind(cmd, "backup-dir")
	return at.Builder(e).Report(func(ctx context.Context, svc admin.Service, _ []string) (*cmdutil.Result, error) {
		backupcmd.NoteIgnoredSettings(e, svc, at.Settings.Given("backup.dir"))
		return backupcmd.ListBackups(ctx, svc)
	})
}

func newAdminBackupsRun(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Take a backup now and verify it",
		Long: `Take a backup into the backup folder now and verify it, as agentmbx relay backup
does.`,
		Example: `  agentmbx relay admin backups run --store-dir ./data --json`,
	}
	at := connect.Bind(cmd, "backup-dir")
	return at.Builder(e).Report(func(ctx context.Context, svc admin.Service, _ []string) (*cmdutil.Result, error) {
		backupcmd.NoteIgnoredSettings(e, svc, at.Settings.Given("backup.dir", "backup.age_recipient"))
		return backupcmd.BackupNow(ctx, e, svc)
	})
}

func newAdminBackupsVerify(e cmdutil.Streams) *cobra.Command {
	var identity string
	cmd := &cobra.Command{
		Annotations: map[string]string{cmdutil.AcceptsBucket: "yes"},

		Use:   "verify FILE",
		Short: "Check a backup in full",
		Long: `Check a backup in full. FILE is the name of a backup in the backup folder, an absolute
path, or an s3:// URL in the relay's bucket. With --url, paths name files on the relay's
machine. The exit code is 5 if the file is damaged, 4 if it is missing, and 2 if it is
encrypted and no age identity is given.`,
		Example: `  agentmbx relay admin backups verify relay-20261130T031700Z-000017.db --store-dir ./data
  agentmbx relay admin backups verify /mnt/usb/relay.db --json`,
		Args: cmdutil.NArgs(1, 1, "the name of a backup"),
	}
	at := connect.Bind(cmd, "backup-dir")
	cmd.Flags().StringVar(&identity, "identity", "", "absolute path of the age identity `file` that decrypts the backup")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if args[0] == "" {
			return cmdutil.Usage(errors.New("FILE is empty: give the name or path of a backup"))
		}
		return at.With(cmd.Context(), e, func(svc admin.Service) error {
			return backupcmd.VerifyFile(cmd.Context(), e, at.Settings.Read, svc, admin.VerifyArgs{File: args[0], Identity: identity}, *asJSON)
		})
	}
	return cmd
}
