package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/display"
)

func newAdminBackupsDownload(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "download NAME FILE",
		Short: "Copy a backup to this machine",
		Long: `Copy a backup from the relay's backup folder or bucket to FILE, and its manifest to
FILE.json. If FILE is a folder, the backup keeps its name. An encrypted backup stays
encrypted. The file appears only once its SHA-256 has been checked.

Over TCP this requires the full token. The download is recorded in the relay log.`,
		Example: `  agentmbx relay admin backups download relay-20261130T031700Z-000017.db.age . \
    --url https://relay.example:7375 --token-file admin.token`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return fmt.Errorf("expected the name of a backup and the file to write, got %q: see %s -h", args, cmd.CommandPath())
			}
			return nil
		},
	}
	cmdutil.Takes(cmd, cmdutil.Word, cmdutil.File)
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
		m, err := downloadBackup(ctx, e, svc, admin.DownloadAction{Action: *action, Name: args[0]}, file)
		return cmdutil.Textf(m, "downloaded %s: %s, SHA-256 checked\n", cmdutil.Printable(m.File), display.Size(m.Bytes)), err
	})
}

// downloadBackup returns the manifest that it wrote beside the file.
func downloadBackup(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.DownloadAction, file string) (m backup.Manifest, err error) {
	list, err := svc.Backups(ctx)
	if err != nil {
		return m, err
	}
	entry, err := admin.FindBackup(list, a.Name)
	if err != nil {
		return m, err
	}
	if info, err := os.Stat(file); err == nil && info.IsDir() {
		file = filepath.Join(file, filepath.Base(entry.Path))
	}
	m, a.Name = entry.Receipt, entry.Path
	m.File = entry.Path
	return backupcmd.SaveBackup(m, file, "DIR", func(w io.Writer) error {
		show, finish := cmdutil.ProgressBar(e, "download")
		defer finish()
		progress := &progressWriter{show: show, total: m.Bytes}
		err := svc.DownloadBackup(ctx, a, io.MultiWriter(w, progress))
		if err != nil && progress.done > 0 {
			return fmt.Errorf("the download did not finish: %w; if it fails again, run agentmbx relay admin backups verify %s", err, entry.Path)
		}
		return err
	})
}

type progressWriter struct {
	show        func(stage string, done, total int64)
	done, total int64
}

func (p *progressWriter) Write(b []byte) (int, error) {
	p.done += int64(len(b))
	p.show("backup", p.done, p.total)
	return len(b), nil
}
