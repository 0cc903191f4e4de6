package railway

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/safefile"
)

// lostFound is what mkfs leaves at the root of a volume: it is nobody's data.
const lostFound = "lost+found"

// Folder is what can be seen of a folder from outside: nothing in it is opened.
type Folder struct {
	Path   string   // as it is named
	Real   string   // with links resolved; "" when it cannot be
	Err    error    // why it is no folder that can be looked at
	Mode   string   // as ls shows it
	Owner  int64    // uid, negative when not known
	Uid    int      // ours
	Write  error    // why this process cannot make files in it
	Free   int64    // bytes left on its device
	Size   int64    // bytes that its device holds
	Mount  bool     // something is mounted on it, as far as can be told
	Holds  []string // what stands in it, lost+found apart; the first few names
	Unread error    // why Holds is not known
}

// maxNames bounds what is listed of a folder.
const maxNames = 8

// LookAt looks at a folder. It opens no file and makes none.
func LookAt(path string) Folder {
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

// checkWritable asks whether files can be made in a folder, without making one.
func checkWritable(path string) error { return unix.Access(path, unix.W_OK|unix.X_OK) }

// listNames lists what stands in a folder but lost+found, sorted, at most maxNames of
// it. A folder of many files is not read to its end.
func listNames(path string) (list []string, err error) {
	d, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	all, err := d.Readdirnames(1000)
	if errors.Is(err, io.EOF) { // an empty one
		err = nil
	}
	all = slices.DeleteFunc(all, func(n string) bool { return n == lostFound })
	slices.Sort(all)
	for i := range all {
		all[i] = strconv.QuoteToGraphic(all[i])
	}
	return all[:min(len(all), maxNames)], err
}

// isMountPoint tells whether a file system is mounted on a folder: by the system's list
// where there is one, else by whether its device is its parent's.
func isMountPoint(path string) bool {
	if f, err := os.Open("/proc/self/mountinfo"); err == nil {
		defer f.Close()
		sc := bufio.NewScanner(f)
		for sc.Scan() {
			if fields := strings.Fields(sc.Text()); len(fields) > 4 && unescapeMountPath(fields[4]) == path {
				return true
			}
		}
		if sc.Err() == nil {
			return false
		}
	}
	var here, above unix.Stat_t
	if unix.Stat(path, &here) != nil || unix.Stat(filepath.Dir(path), &above) != nil {
		return false
	}
	return here.Dev != above.Dev
}

// unescapeMountPath reads a path as the list of mounts spells it: spaces and the like as
// octal numbers.
func unescapeMountPath(s string) string {
	for _, c := range []string{" ", "\t", "\n", "\\"} {
		s = strings.ReplaceAll(s, fmt.Sprintf(`\%03o`, c[0]), c)
	}
	return s
}

// Inside tells whether a path stands in a folder, whatever links lead where. What
// is not there yet is where it would be made. An error is a path of which that
// cannot be told: then nothing should be made there.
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

// resolvePath follows the links of a path whose end may be missing.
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
			return "", err // a link to nowhere, a ring of them, or not for us to look at
		}
		missing = filepath.Join(filepath.Base(p), missing)
	}
}
