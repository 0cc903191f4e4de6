package admincmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func newAdminBackupsDownload(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "download NAME FILE",
		Short: "Copy a backup to this machine",
		Long: `Copy a backup from the relay's backup folder or bucket to FILE, and its manifest to
FILE.json. If FILE is a folder, the backup keeps its name. An encrypted backup stays
encrypted. The file appears only once its SHA-256 has been checked.

NAME is a name from agentmbx relay backups, or "latest" for the newest verified backup.
To take a new backup, download it and verify it, use agentmbx relay backup FILE.

Over TCP this requires full or backups access, and an interrupted download continues
where it stopped. The download is recorded in the relay log.`,
		Example: `  agentmbx relay admin backups download relay-20261130T031700Z-000017.db.age . \
    --url https://relay.example:7375 --token-file admin.token`,
		Args: cmdutil.ExactArgs("the name of a backup", "the file to write"),
	}
	cmdutil.Takes(cmd, cmdutil.Suggest(restore.Latest), cmdutil.File)
	e = cmdutil.BindQuiet(e, cmd)
	action := cmdutil.BindReason(cmd, "`reason` to record in the relay log")
	var file string
	cmdutil.Check(cmd, func(args []string) (err error) {
		if file, err = config.ParsePath(args[1]); err != nil {
			err = cmdutil.BadValue("FILE", args[1], err)
		}
		outputErr := cmdutil.CheckOutputFile(args[1], "name a file for the backup")
		return cmp.Or(outputErr, err)
	})
	return onRelay(e, cmd, "backup-dir").Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		list, err := svc.Backups(ctx)
		if err != nil {
			return nil, err
		}
		entry, err := storage.FindBackup(e.Err, list, args[0])
		if err != nil {
			return nil, err
		}
		entry.Receipt.File = entry.Path
		m, err := backupcmd.Download(ctx, e, svc, admin.DownloadAction{Action: *action, Name: entry.Path}, entry.Receipt, file)
		return cmdutil.Lines(m, fmt.Sprintf("downloaded %s: %s, SHA-256 checked, from %s", m.File, display.Size(m.Bytes), entry.Path)), err
	})
}
