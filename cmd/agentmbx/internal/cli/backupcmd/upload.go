package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

func bindUpload(cmd *cobra.Command, upload *bool) {
	cmd.Flags().BoolVar(upload, "upload", false, "FILE is on this machine: send it and its manifest to a remote relay")
}

// uploadPath returns the path of the file that --upload names. Being absolute, it cannot be taken
// for "latest" or the name of one of the relay's backups.
func uploadPath(name string) (string, error) {
	if name == "" {
		return "", errkind.Usage(errors.New("--upload requires FILE"))
	}
	if _, err := os.Lstat(name); err != nil {
		return "", classify.Admin(fmt.Errorf("--upload requires a file on this machine: %w", err))
	}
	return filepath.Abs(name)
}

// uploadBackup sends a backup and any manifest to the relay, and returns the upload's ID. It
// adds the file's details to a.
func uploadBackup(ctx context.Context, e cmdutil.Streams, svc admin.API, path string, a admin.UploadAction) (string, error) {
	if err := checkUploadable(path); err != nil {
		return "", err
	}
	manifest, err := safefile.Read(path+".json", admin.MaxUploadManifest)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the manifest: %w", err)
	}
	file, err := safefile.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return "", err
	}
	a.Name, a.Bytes, a.Manifest = cmdutil.Printable(filepath.Base(path)), info.Size(), manifest
	show, hide := cmdutil.ProgressBar(e, a.Name)
	defer hide()
	return workflow.Upload(ctx, svc, a, file, show)
}

// checkUploadable makes those checks of a backup that the relay cannot make on a copy.
func checkUploadable(path string) error {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return err
	case info.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%s: %w: it is a symbolic link: use the path of its target", path, backup.ErrBad)
	case !info.Mode().IsRegular() || info.Size() == 0:
		return fmt.Errorf("%s: %w: it is empty, or not a regular file", path, backup.ErrBad)
	}
	sidecars, err := sqlite.Sidecars(path)
	if len(sidecars) > 0 {
		return fmt.Errorf("%s: %w: it is a store that is in use or was not closed cleanly, because %s exists", path, backup.ErrBad, sidecars[0])
	}
	return err
}

// viaUpload sends a file to a remote relay, and has the relay restore it.
func (c *restoreCommand) viaUpload(ctx context.Context, relay *api.Client, path string) error {
	// Report these mistakes first, because the upload may take long.
	if _, err := c.readIdentity(); err != nil {
		return errkind.Usage(err)
	}
	if !c.DryRun && !cmdutil.Interactive(c.e.In) {
		if err := (&cmdutil.ActionFlags{Yes: c.flags.Yes}).Ask(c.e); err != nil {
			return err
		}
	}
	id, err := uploadBackup(ctx, c.e, relay, path, admin.UploadAction{Action: c.flags.Action(), DryRun: c.DryRun})
	if err != nil {
		return err
	}
	return c.viaRelay(ctx, relay, admin.RestoreAction{Upload: id})
}

// drillViaUpload sends a file to a remote relay, and has the relay drill it. Both paths in a are
// on this machine.
func drillViaUpload(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.DrillArgs) (*drill.Receipt, error) {
	var identity []byte
	if a.Identity != "" {
		text, err := readIdentityFile(a.Identity)
		if err != nil {
			return nil, errkind.Usage(err)
		}
		identity = []byte(text)
	}
	id, err := uploadBackup(ctx, e, svc, a.File, admin.UploadAction{Action: admin.Action{Actor: cmdutil.Actor()}})
	if err != nil {
		return nil, classify.Admin(err)
	}
	return drillViaService(ctx, e, svc, admin.DrillArgs{Upload: id}, identity)
}
