package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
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
	at := connect.Bind(cmd, "backup-dir")
	var reason string
	cmd.Flags().StringVar(&reason, "reason", "", "`reason` to record in the relay log")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a := admin.DownloadAction{Action: admin.Action{Actor: cmdutil.Actor(), Reason: reason}, Name: args[0]}
		if err := errors.Join(cmdutil.CheckAction(a.Action), cmdutil.CheckOutputFile(args[1], "name a file for the backup")); err != nil {
			return err
		}
		file, err := config.ParsePath(args[1])
		if err != nil {
			return cmdutil.BadValue("FILE", args[1], err)
		}
		return at.With(cmd.Context(), e, func(svc admin.Service, _ bool) error {
			m, err := downloadBackup(cmd.Context(), e, svc, a, file)
			switch {
			case err != nil:
				return cmdutil.AdminError(err)
			case *asJSON:
				return cmdutil.PrintJSON(e.Out, m)
			}
			_, err = fmt.Fprintf(e.Out, "downloaded %s: %d bytes, SHA-256 checked\n", cmdutil.Printable(m.File), m.Bytes)
			return err
		})
	}
	return cmd
}

// downloadBackup returns the manifest that it wrote beside the file.
func downloadBackup(ctx context.Context, e cmdutil.Streams, svc admin.Service, a admin.DownloadAction, file string) (m backup.Receipt, err error) {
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
		err := svc.(admin.Downloader).DownloadBackup(ctx, a, io.MultiWriter(w, progress))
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
