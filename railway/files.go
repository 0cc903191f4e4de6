package railway

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// File is a file of the store that a relay has to open: for reading, or to write to
// it as well.
type File struct {
	Path  string
	Write bool
}

// Closed is such a file that is another's, and that who runs the relay cannot open.
type Closed struct {
	Path  string
	Mode  string // as ls shows it
	Owner int64  // uid
	Uid   int    // who would have to open it
}

// LookAtFiles picks those of the files that uid cannot open, since they are
// another's. Who has a file opens it whatever its mode says: a relay sets that right.
// One that is not there is no fault here.
func LookAtFiles(uid int, files []File) (list []Closed) {
	for _, f := range files {
		st, err := os.Stat(f.Path)
		if err != nil {
			continue
		}
		sys, ok := st.Sys().(*syscall.Stat_t)
		if ok && int(sys.Uid) != uid && !canOpen(uid, f, st.Mode()) {
			list = append(list, Closed{f.Path, st.Mode().String(), int64(sys.Uid), uid})
		}
	}
	return list
}

// canOpen asks the system for this process, and goes by what a file lets everybody do
// for another user, whose groups are not known.
func canOpen(uid int, f File, mode fs.FileMode) bool {
	fetch, bits := uint32(unix.R_OK), fs.FileMode(0o004)
	if f.Write {
		fetch, bits = fetch|unix.W_OK, bits|0o002
	}
	if uid == os.Geteuid() {
		return unix.Access(f.Path, fetch) == nil
	}
	return uid == 0 || mode&bits == bits
}

// toRefusal says whose a file is.
func (c Closed) toRefusal() *Refusal {
	return newRefusal(ownershipFix(c.Uid, filepath.Dir(c.Path)),
		"%s cannot be opened: owner uid %d, mode %s, running as uid %d", c.Path, c.Owner, c.Mode, c.Uid)
}
