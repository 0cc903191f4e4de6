package backupcmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// backupToFile has the relay on the socket take a backup to a.File as this process sees
// it. If the relay cannot write there, it writes into the store's folder, which both
// can reach, and the command moves the backup.
func backupToFile(ctx context.Context, e cmdutil.Streams, s config.Settings, c *api.Client, a admin.BackupArgs) (m backup.Manifest, err error) {
	dir, name := filepath.Split(a.File) // name is empty if the relay is to choose it
	if shared, err := checkSharedDestination(ctx, s, c, a.File); err != nil {
		return m, err
	} else if shared {
		return takeBackup(ctx, e, c, a, false)
	}
	staging, relayPath, err := stagingFolder(ctx, c)
	if err == nil {
		defer func() { err = errors.Join(err, os.RemoveAll(staging)) }()
		a.File = relayPath + "/" + name
		m, err = takeBackup(ctx, e, c, a, false)
	}
	if err != nil {
		return m, fmt.Errorf("take the backup in %s, to move it to %s: %w", s.StoreDir, dir, err)
	}
	name = filepath.Base(m.File)
	staged, err := os.Open(filepath.Join(staging, name))
	if err != nil {
		return m, err
	}
	defer staged.Close()
	return saveBackup(m, dir+name, s.StoreDir, func(w io.Writer) error { _, err := io.Copy(w, staged); return err })
}

// checkSharedDestination reports whether the relay on the socket can write file itself. If it
// cannot, this process makes the checks of the destination instead.
func checkSharedDestination(ctx context.Context, s config.Settings, c *api.Client, file string) (shared bool, err error) {
	dir, _ := filepath.Split(file)
	if shared, err = c.SharesPath(ctx, dir); shared {
		return true, nil
	}
	if err := (&backup.Folder{Dir: s.BackupDir, StoreDir: s.StoreDir}).CheckDestination(file); err != nil {
		return false, err
	}
	if err != nil {
		return false, fmt.Errorf("check the destination folder: %w", err)
	}
	return false, nil
}

// planBackupToFile is the dry run of backupToFile.
func planBackupToFile(ctx context.Context, s config.Settings, c *api.Client, a admin.BackupArgs) (admin.Plan, error) {
	shared, err := checkSharedDestination(ctx, s, c, a.File)
	if err != nil {
		return admin.Plan{}, err
	} else if shared {
		return c.PlanJob(ctx, backupRequest(a, false))
	}
	staged := a
	if staged.File, err = c.RelayFolder(ctx); err != nil {
		return admin.Plan{}, err
	}
	staged.File += "/"
	plan, err := c.PlanJob(ctx, backupRequest(staged, false))
	plan.Effect += ", and move it to " + a.File
	return plan, err
}

// stagingFolder creates a folder in the store's, and returns its path here and in the
// relay. It is named like a drill's, so the relay's next start removes an abandoned one.
func stagingFolder(ctx context.Context, c *api.Client) (path, relayPath string, err error) {
	status, err := c.Status(ctx)
	if err != nil {
		return "", "", err
	}
	key, err := wire.ParsePublicKey(status.Key)
	if err != nil {
		return "", "", err
	}
	relayDir, err := c.RelayFolder(ctx)
	if err != nil {
		return "", "", err
	}
	path, err = safefile.MkdirTemp(c.Location(), backup.DrillPrefix(key)+"transfer-")
	return path, filepath.Join(relayDir, filepath.Base(path)), err
}

// saveBackup stores the backup that fill writes as file, with a manifest like m, which it
// returns. Both are private and durable, and replace nothing. The file appears only if
// it has m's SHA-256. storeDir goes into the manifest's restore command.
func saveBackup(m backup.Manifest, file, storeDir string, fill func(io.Writer) error) (backup.Manifest, error) {
	for _, path := range []string{file, file + ".json"} {
		if _, err := os.Lstat(path); err == nil {
			return m, fmt.Errorf("%w: %s: choose another name", backup.ErrExists, path)
		}
	}
	dir, name := filepath.Dir(file), filepath.Base(file)
	tmp, err := safefile.CreateTemp(dir, name+".*.partial")
	if err != nil {
		return m, err
	}
	defer os.Remove(tmp.Name())
	sum := sha256.New()
	if err := errors.Join(fill(io.MultiWriter(tmp, sum)), tmp.Sync(), tmp.Close()); err != nil {
		return m, err
	}
	if hex.EncodeToString(sum.Sum(nil)) != m.SHA256 {
		return m, fmt.Errorf("%s: %w: its SHA-256 does not match its manifest; use a different backup", m.File, backup.ErrBad)
	}
	if name != filepath.Base(m.File) {
		m.N = 0 // as for any backup under a name of the operator's choice
	}
	m.Warning, m.Offsite, m.Pruned = "", "", nil // they describe a job, not the file
	m.File, m.Restore = file, backup.RestoreCommand(file, storeDir, m.Encrypted)
	manifest, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return m, err
	}
	if err := safefile.Link(tmp.Name(), file); err != nil {
		return m, err
	}
	manifestTmp, err := safefile.CreateTemp(dir, name+".json.*.partial")
	if err == nil {
		err = safefile.WriteVia(manifestTmp, file+".json", append(manifest, '\n'), false)
	}
	if err != nil {
		return m, errors.Join(err, os.Remove(file))
	}
	return m, nil
}
