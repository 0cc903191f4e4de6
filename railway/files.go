package railway

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// File is a file of the store that a relay must be able to read and, if Write is set, to write.
type File struct {
	Path  string
	Write bool
}

// InaccessibleFile is a file that the relay's user cannot open because another user owns it.
type InaccessibleFile struct {
	Path  string
	Mode  string // as ls shows it
	Owner int64  // the owner's uid
	Uid   int    // the user that needs to open it
}

// FindInaccessibleFiles returns the files that uid cannot open because another user owns them. It
// skips missing files. It also skips those that uid owns, because a relay corrects their
// modes.
func FindInaccessibleFiles(uid int, files []File) (list []InaccessibleFile) {
	for _, f := range files {
		st, err := os.Stat(f.Path)
		if err != nil {
			continue
		}
		sys, ok := st.Sys().(*syscall.Stat_t)
		if ok && int(sys.Uid) != uid && !canOpen(uid, f, st.Mode()) {
			list = append(list, InaccessibleFile{f.Path, st.Mode().String(), int64(sys.Uid), uid})
		}
	}
	return list
}

// canOpen reports whether uid can open f. For this process's user it asks the system.
// Another user's groups are unknown, so it then uses the mode bits for others.
func canOpen(uid int, f File, mode fs.FileMode) bool {
	access, bits := uint32(unix.R_OK), fs.FileMode(0o004)
	if f.Write {
		access, bits = access|unix.W_OK, bits|0o002
	}
	if uid == os.Geteuid() {
		return unix.Access(f.Path, access) == nil
	}
	return uid == 0 || mode&bits == bits
}

// toRefusal returns a refusal that names the file's owner and the fix.
func (f InaccessibleFile) toRefusal() *Refusal {
	return newRefusal(ownershipFix(f.Uid, filepath.Dir(f.Path)),
		"%s cannot be opened: owner uid %d, mode %s, running as uid %d", f.Path, f.Owner, f.Mode, f.Uid)
}
