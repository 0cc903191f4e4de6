package backup

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// An unmounted disk leaves a missing or empty folder, just like one that was never
// used. To tell them apart, a folder that holds backups gets an empty marker file, and
// a file in the store's folder maps the folder's path to the marker's name. That file
// is in no backup, so a store restored on another machine accepts any folder.
const (
	knownFoldersFile  = "backup-folders.json"
	mountMarkerPrefix = ".store-"
)

// ErrFolderGone means that the backup folder is not the one that held this store's
// backups, for example because its disk is not mounted. Such an error also matches
// [ErrRefused].
var ErrFolderGone = errors.New("is not the one that held this store's backups")

// Check returns an error if the folder cannot be reached, or [ErrFolderGone] if it is
// missing or was replaced after [Folder.Remember]. It writes nothing. A folder that was
// never used need not exist.
func (f *Folder) Check() error {
	_, _, err := safefile.Space(f.Dir) // unlike stat, statfs is not answered from a cache
	if err != nil && !fileio.IsNotExist(err) {
		return fmt.Errorf("access the backup folder %s: %w; check its disk and its permissions", f.Dir, err)
	}
	marker := f.knownFolders()[f.Dir]
	if marker == "" {
		return nil
	}
	if _, err = os.Lstat(filepath.Join(f.Dir, marker)); fileio.IsNotExist(err) {
		return fmt.Errorf("%w: the backup folder %s %w: mount its disk, or start a new folder there with: agentmbx relay backup --new-folder",
			ErrRefused, f.Dir, ErrFolderGone)
	} else if err != nil {
		return fmt.Errorf("access the backup folder: %w; check its disk and its permissions", err)
	}
	return nil
}

// Remember makes Check fail if this folder is later missing or replaced. It does
// nothing for a folder inside the store and on its device.
func (f *Folder) Remember() error {
	known := f.knownFolders()
	if known[f.Dir] != "" {
		return nil
	}
	if f.insideStore() && sameDevice(f.Dir, f.StoreDir) {
		return nil
	}
	known[f.Dir] = mountMarkerPrefix + strings.ToLower(rand.Text())
	if err := fileio.WriteNew(filepath.Join(f.Dir, known[f.Dir]), nil); err != nil {
		return err
	}
	if err := safefile.Sync(f.Dir); err != nil {
		return err
	}
	if err := f.saveKnownFolders(known); err != nil {
		return errors.Join(err, os.Remove(filepath.Join(f.Dir, known[f.Dir])))
	}
	return nil
}

// Forget undoes Remember, so that whatever is at Dir becomes the backup folder.
func (f *Folder) Forget() error {
	return f.forgetFolders(func(dir, _ string) bool { return dir == f.Dir })
}

// ForgetOthers undoes Remember for every folder but this one.
func (f *Folder) ForgetOthers() error {
	return f.forgetFolders(func(dir, _ string) bool { return dir != f.Dir })
}

func (f *Folder) forgetFolders(drop func(dir, marker string) bool) error {
	known := f.knownFolders()
	before := len(known)
	maps.DeleteFunc(known, drop)
	if len(known) == before {
		return nil
	}
	return f.saveKnownFolders(known)
}

// knownFolders maps paths to marker names. An unreadable file must not stop backups,
// so it counts as empty.
func (f *Folder) knownFolders() map[string]string {
	var known map[string]string
	b, err := fileio.ReadSmall(filepath.Join(f.StoreDir, knownFoldersFile), maxManifestBytes)
	if err != nil || json.Unmarshal(b, &known) != nil || known == nil {
		return map[string]string{}
	}
	return known
}

func (f *Folder) saveKnownFolders(known map[string]string) error {
	path := filepath.Join(f.StoreDir, knownFoldersFile)
	if len(known) == 0 {
		return os.Remove(path) // works on a full disk
	}
	b, err := json.Marshal(known)
	if err != nil {
		return err
	}
	tmp, err := safefile.CreateTemp(f.StoreDir, knownFoldersFile+".*"+f.partialSuffix())
	if err != nil {
		return err
	}
	return safefile.WriteVia(tmp, path, b, true)
}

func (f *Folder) insideStore() bool {
	rel, err := filepath.Rel(f.StoreDir, f.Dir)
	return err == nil && filepath.IsLocal(rel)
}
