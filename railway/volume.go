package railway

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// lostFound is the folder that mkfs creates at the root of a volume. It is not data.
const lostFound = "lost+found"

// Folder describes a folder's metadata and the names in it.
type Folder struct {
	Path   string   // as given
	Real   string   // with links resolved; "" if that fails
	Err    error    // why the path is not an accessible folder
	Mode   string   // as ls shows it
	Owner  int64    // the owner's uid; negative if unknown
	Uid    int      // this process's uid
	Write  error    // why this process cannot create files in it
	Free   int64    // free bytes on its device
	Size   int64    // total bytes of its device
	Mount  bool     // it appears to be a mount point
	Holds  []string // the first few names in it, except lost+found
	Unread error    // why it could not be listed
}

// maxNames limits the length of Folder.Holds.
const maxNames = 8

// InspectFolder describes the folder at path. It neither opens nor creates files in it.
func InspectFolder(path string) Folder {
	f := Folder{Path: path, Owner: -1, Uid: os.Geteuid()}
	st, err := os.Stat(path)
	if err == nil && !st.IsDir() {
		err = &fs.PathError{Op: "stat", Path: path, Err: syscall.ENOTDIR}
	}
	if err == nil {
		f.Real, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		f.Err = err
		return f
	}
	f.Mode = st.Mode().String()
	if sys, ok := st.Sys().(*syscall.Stat_t); ok {
		f.Owner = int64(sys.Uid)
	}
	f.Write = checkWritable(path)
	if free, size, err := safefile.Space(path); err == nil {
		f.Free, f.Size = free, size
	}
	f.Mount = isMountPoint(f.Real)
	f.Holds, f.Unread = listNames(path)
	return f
}

// checkWritable checks that files can be created in a folder, without creating one.
func checkWritable(path string) error { return unix.Access(path, unix.W_OK|unix.X_OK) }

// listNames returns up to maxNames sorted, quoted names from a folder, except lost+found.
// It reads only the start of a large folder.
func listNames(path string) (list []string, err error) {
	d, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	all, err := d.Readdirnames(1000)
	if errors.Is(err, io.EOF) { // the folder is empty
		err = nil
	}
	all = slices.DeleteFunc(all, func(n string) bool { return n == lostFound })
	slices.Sort(all)
	for i := range all {
		all[i] = strconv.QuoteToGraphic(all[i])
	}
	return all[:min(len(all), maxNames)], err
}

// isMountPoint reports whether a file system is mounted at path. It uses the kernel's mount
// list if there is one, and otherwise compares the device with the parent's.
func isMountPoint(path string) bool {
	if mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(path)); err == nil {
		return len(mounts) > 0
	}
	var here, above unix.Stat_t
	if unix.Stat(path, &here) != nil || unix.Stat(filepath.Dir(path), &above) != nil {
		return false
	}
	return here.Dev != above.Dev
}

// Inside reports whether path is in folder after links are resolved. path need not exist.
// An error means that its location is unknown, so the caller should not create it.
func Inside(path, folder string) (bool, error) {
	root, err := filepath.EvalSymlinks(folder)
	if err != nil {
		return false, err
	}
	real, err := resolvePath(path)
	if err != nil {
		return false, err
	}
	rel, err := filepath.Rel(root, real)
	if err != nil {
		return false, err
	}
	return filepath.IsLocal(rel), nil
}

// resolvePath resolves the links in a path whose last elements may not exist.
func resolvePath(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	missing := ""
	for p := path; ; p = filepath.Dir(p) {
		real, err := filepath.EvalSymlinks(p)
		if err == nil {
			return filepath.Join(real, missing), nil
		}
		if _, statErr := os.Lstat(p); statErr == nil || !errors.Is(err, fs.ErrNotExist) || p == "/" {
			return "", err // a dangling link, a link loop or a permission error
		}
		missing = filepath.Join(filepath.Base(p), missing)
	}
}
