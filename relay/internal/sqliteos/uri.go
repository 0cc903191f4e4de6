package sqliteos

import (
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Configure returns uri with the settings that every connection needs. Pass every URI
// through it before SQLite opens it.
//
// It sets fullfsync and checkpoint_fullfsync. Without them, a sync on macOS leaves the data
// in the drive's cache, even with synchronous=FULL. Other systems ignore them.
//
// It also selects a VFS that puts sorts, temporary tables and statement journals into the
// first usable folder of: [ScratchParameter], the database's own, and [safefile.TempDirs].
// Other files go to the VFS that uri named. The temporary files have no name, so a crash
// leaves nothing behind. One that would take the space that a relay needs for mail moves to
// the next folder. If there is none, the statement fails with SQLITE_FULL, or
// SQLITE_IOERR_GETTEMPPATH if no folder is writable.
func Configure(uri string) (string, error) {
	u, err := url.Parse(uri)
	if err != nil {
		return "", err
	}
	q := u.Query()
	q["_pragma"] = append(q["_pragma"], "fullfsync(on)", "checkpoint_fullfsync(on)")
	name, err := registerVFS(q.Get("vfs"), tempDirs(u.Path, q[ScratchParameter]))
	q.Set("vfs", name)
	file, _, _ := strings.Cut(uri, "?")
	return file + "?" + q.Encode(), err
}

// tempDirs lists the folders for temporary files of the database at path, best first.
func tempDirs(path string, scratch []string) []string {
	dirs := slices.DeleteFunc(slices.Clone(scratch), func(dir string) bool { return dir == "" })
	if path != "" {
		dirs = append(dirs, filepath.Dir(path))
	}
	return append(dirs, safefile.TempDirs()...)
}
