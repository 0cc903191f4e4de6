package railway

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Refusal is the error for a start that could lose data, with its fix.
type Refusal struct{ What, Fix string }

func (r *Refusal) Error() string { return r.What + "; " + r.Fix }

func newRefusal(fix, format string, args ...any) *Refusal {
	return &Refusal{fmt.Sprintf(format, args...), fix}
}

// Start describes how a relay is about to start.
type Start struct {
	StoreDir string
	Exists   bool // StoreDir contains a store
	CutOff   bool // a restore or import was interrupted; opening the store reports that
	Init     bool // creating a store is allowed
	Restore  bool // a backup will be restored first
	Files    []File
}

// CheckStart returns a *Refusal if the start could lose data, and nil otherwise. It
// creates nothing.
//
// It refuses a store outside the volume even with s.Init. MBX_RELAY_INIT may stay set
// for years, and detaching the volume would then yield an empty store on every deploy.
func (p Platform) CheckStart(s Start) error {
	if r := p.refuseVolume(s.StoreDir); r != nil {
		return r
	}
	volume := InspectFolder(p.Volume)
	if r := volume.refuseUnusable(p.describeVolume()); r != nil {
		return r
	}
	inside, err := Inside(s.StoreDir, p.Volume)
	folder := InspectFolder(NearestExisting(s.StoreDir))
	if r := p.refuseDir(s.StoreDir, inside, err, folder, volume); r != nil {
		return r
	}
	if r := s.refuseEmpty(folder); r != nil {
		return r
	}
	if list := FindInaccessibleFiles(folder.Uid, s.Files); len(list) > 0 {
		return list[0].toRefusal()
	}
	return nil
}

// refuseVolume returns a refusal if the service has no valid volume.
func (p Platform) refuseVolume(dir string) *Refusal {
	if f := p.Fault(EnvVolume); f != nil {
		return newRefusal("unset it if you set it yourself, and attach a volume to the service", "%s", f.Error())
	}
	if p.Volume == "" {
		return newRefusal("attach a volume to the service (mount path /data) and redeploy; to use PostgreSQL instead, set MBX_RELAY_DATABASE_URL, and check that its reference is not empty",
			"this Railway service has no volume: the next deploy would delete a store in %s", dir)
	}
	return nil
}

func (p Platform) describeVolume() string {
	if p.VolumeName != "" {
		return fmt.Sprintf("the volume %s (%s)", p.Volume, p.VolumeName)
	}
	return "the volume " + p.Volume
}

// refuseDir returns a refusal if the store's folder dir is outside the volume or unusable.
// inside and err are the results of [Inside], and folder describes dir or its nearest
// existing parent.
func (p Platform) refuseDir(dir string, inside bool, err error, folder, volume Folder) *Refusal {
	fix := fmt.Sprintf("set MBX_RELAY_DIR to a folder in %s, or unset it", p.Volume)
	closed := folder.refuseUnusable("the store's folder " + folder.Path)
	switch {
	case errors.Is(err, fs.ErrPermission) && closed != nil:
		return closed
	case err != nil:
		return newRefusal(fix, "the store's folder %s cannot be resolved: %v", dir, err)
	case !inside:
		return newRefusal(fix, "the store's folder %s is not in the volume %s, so the next deploy would delete it", dir, p.Volume)
	case folder.Real != volume.Real: // the volume itself has already been checked
		return closed
	}
	return nil
}

// refuseUnusable returns a refusal if the folder cannot hold a store. what names the folder
// in the message.
func (f Folder) refuseUnusable(what string) *Refusal {
	ours := ownershipFix(f.Uid, f.Path)
	switch {
	case errors.Is(f.Err, fs.ErrNotExist):
		return newRefusal("check that the volume is attached to this service, and redeploy",
			"%s does not exist: Railway does not mount volumes during a build or a pre-deploy command", what)
	case errors.Is(f.Err, syscall.ENOTDIR):
		return newRefusal("choose a mount path that the image does not use, such as /data", "%s is not a folder", what)
	case f.Err != nil:
		return newRefusal(ours, "%s cannot be accessed: %v, running as uid %d", what, withoutPath(f.Err), f.Uid)
	case errors.Is(f.Write, syscall.EROFS):
		return newRefusal("check Railway's status page, then redeploy", "%s is mounted read-only", what)
	case f.Write != nil:
		return newRefusal(ours, "%s cannot be written: owner uid %d, mode %s, running as uid %d", what, f.Owner, f.Mode, f.Uid)
	}
	return nil
}

// ownershipFix returns the advice for files in path that another user owns.
func ownershipFix(uid int, path string) string {
	return "set RAILWAY_RUN_UID=0, or change the owner: " + chownCommand(uid, path)
}

func chownCommand(uid int, path string) string { return fmt.Sprintf("chown -R %d %s", uid, path) }

// withoutPath strips the path from a file system error, for messages that already name it.
func withoutPath(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err
	}
	return err
}

// NearestExisting returns path if it exists, and otherwise its nearest existing parent.
func NearestExisting(path string) string {
	for p := path; ; p = filepath.Dir(p) {
		if _, err := os.Lstat(p); err == nil || p == filepath.Dir(p) {
			return p
		}
	}
}

// refuseEmpty returns a refusal if there is no store and the start may not create or
// restore one. folder describes the store's folder or its nearest existing parent.
func (s Start) refuseEmpty(folder Folder) *Refusal {
	if s.Exists || s.CutOff || s.Init || s.Restore {
		return nil
	}
	return newRefusal("if this is the first start, set MBX_RELAY_INIT=1 (or --init); otherwise the volume is the wrong one or was wiped: attach the right one, or restore a backup with MBX_RELAY_RESTORE_FROM=latest or MBX_RELAY_RESTORE_IF_EMPTY",
		"there is no store in %s, %s", s.StoreDir, describeContents(folder, s.StoreDir))
}

// describeContents returns a clause that says what dir contains.
func describeContents(f Folder, dir string) string {
	switch {
	case filepath.Clean(f.Path) != filepath.Clean(dir):
		return "which does not exist yet"
	case f.Unread != nil:
		return "which cannot be read"
	case len(f.Holds) == 0:
		return "which is empty"
	}
	return "which contains " + strings.Join(f.Holds, ", ")
}
