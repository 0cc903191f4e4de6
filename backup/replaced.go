package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Values of ReplacedStore.Kind.
const (
	ReplacedByRestore = "before-restore"
	ReplacedDamaged   = "damaged" // replaced by a restore, and without a usable manifest
	ReplacedByUpgrade = "before-upgrade"
)

// ReplacedStore is an earlier store that a restore or a migration has left in the rollback
// folder. It is no backup: retention does not count it, and "latest" never means it.
type ReplacedStore struct {
	Path  string    `json:"path"`
	Kind  string    `json:"kind"`
	At    time.Time `json:"at"`    // when it was replaced
	Bytes int64     `json:"bytes"` // including its manifest and SQLite's side files
	// LeftOutMail counts its queued items for which the restore had no space. It may have their only
	// copy until it is restored.
	LeftOutMail int64 `json:"left_out_mail,omitempty"`
}

// rollbackName matches the file names of the stores that restores have replaced.
var rollbackName = lazyregexp.New(`^relay-\d{8}T\d{6}Z-[0-9A-Za-z]{1,8}(-\d+)?\.db$`)

// companionSuffix matches what follows a replaced store's name in the names of its other files.
var companionSuffix = lazyregexp.New(`(-wal|-shm|-journal|\.json)$`)

// ListReplaced lists the stores that restores have replaced, damaged ones too, and the copies
// from before migrations, newest first. It ignores all other files in the rollback folder.
func ListReplaced(storeDir string) ([]ReplacedStore, error) {
	dir := filepath.Join(storeDir, rollback.FolderName)
	files, err := os.ReadDir(dir)
	if err != nil && !fileio.IsNotExist(err) {
		return nil, fmt.Errorf("list the replaced stores: %w", err)
	}
	var list []ReplacedStore
	for _, file := range files {
		info, err := file.Info()
		if fileio.IsNotExist(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("list the replaced stores: %w", err)
		}
		if !info.Mode().IsRegular() {
			continue
		}
		path := filepath.Join(dir, companionSuffix().ReplaceAllString(file.Name(), ""))
		if i := slices.IndexFunc(list, func(s ReplacedStore) bool { return s.Path == path }); i >= 0 {
			list[i].Bytes += info.Size()
		} else if s, ok := describeReplaced(path, info); ok {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b ReplacedStore) int { return cmp.Or(b.At.Compare(a.At), strings.Compare(b.Path, a.Path)) })
	return list, nil
}

// describeReplaced describes the store at path, given the first of its files. That is a side
// file if the database itself was lost. ok is false unless path is named like a replaced store.
func describeReplaced(path string, first fs.FileInfo) (s ReplacedStore, ok bool) {
	s = ReplacedStore{Path: path, Kind: ReplacedDamaged, At: first.ModTime().UTC(), Bytes: first.Size()}
	name := filepath.Base(path)
	if strings.HasPrefix(name, filepath.Base(sqlite.UpgradeCopyPrefix)) {
		s.Kind = ReplacedByUpgrade
		return s, true
	}
	if !rollbackName().MatchString(name) {
		return ReplacedStore{}, false
	}
	s.LeftOutMail = rollback.ReadMailMark(path)
	if m, err := ReadManifest(path); err == nil && filepath.Base(m.File) == first.Name() {
		s.Kind, s.At = ReplacedByRestore, m.At
	} else if at, err := time.Parse(rollback.TimeLayout, strings.Split(name, "-")[1]); err == nil {
		s.At = at
	}
	return s, true
}

// UpgradeCopies lists the copies of the store that were saved before migrations. They
// have no manifests, so only Path and Receipt.At are set.
func (f *Folder) UpgradeCopies() (list []Entry, err error) {
	replaced, err := ListReplaced(f.StoreDir)
	for _, s := range replaced {
		if s.Kind == ReplacedByUpgrade {
			list = append(list, Entry{Path: s.Path, Receipt: Manifest{At: s.At}})
		}
	}
	return list, err
}

// MailNote says why s must be kept for its mail, or returns "".
func (s ReplacedStore) MailNote() string {
	if s.LeftOutMail == 0 {
		return ""
	}
	return "it may have the only copy of " + display.Plural(s.LeftOutMail, "queued item") + " that a restore left out"
}

// IsAt reports whether path leads to s, perhaps through a link.
func (s ReplacedStore) IsAt(path string) bool {
	own, errOwn := os.Stat(s.Path)
	other, errOther := os.Stat(path)
	return errOwn == nil && errOther == nil && os.SameFile(own, other)
}

// Remove deletes s with its manifest, its side files and any age identity that was made for it.
// The database goes first, so that an interruption never leaves it without a file that it needs.
func (s ReplacedStore) Remove() error {
	dir, name := filepath.Split(s.Path)
	companions, err := sqlite.Sidecars(s.Path)
	if err != nil {
		return err
	}
	if id, ok := strings.CutPrefix(name, filepath.Base(sqlite.UpgradeCopyPrefix)); ok {
		companions = append(companions, filepath.Join(dir, "identity-"+strings.TrimSuffix(id, ".db.age")+".txt"))
	}
	for _, path := range slices.Concat([]string{s.Path, s.Path + failedSuffix, s.Path + manifestSuffix, s.Path + rollback.MailMarkSuffix}, companions) {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return safefile.Sync(dir)
}

// ListRollbacks returns the manifests of the replaced stores in storeDir, newest first.
func ListRollbacks(storeDir string) (list []Manifest, err error) {
	dir := filepath.Join(storeDir, rollback.FolderName)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if !rollbackName().MatchString(e.Name()) || !e.Type().IsRegular() {
			continue
		}
		r, err := ReadManifest(filepath.Join(dir, e.Name()))
		if err != nil || filepath.Base(r.File) != e.Name() {
			continue // leave files without a matching manifest alone
		}
		r.File = filepath.Join(dir, e.Name())
		list = append(list, r)
	}
	slices.SortFunc(list, func(a, b Manifest) int { return cmp.Or(cmp.Compare(b.N, a.N), strings.Compare(b.File, a.File)) })
	return list, nil
}

// WriteRollbackManifest writes m beside the file at path, which is about to become the newest of
// [ListRollbacks]. It sets the format, the number and the time of the previous restore.
func WriteRollbackManifest(storeDir, path string, m Manifest) error {
	m.V, m.Type, m.N = 1, manifestType, 1
	list, err := ListRollbacks(storeDir)
	if err != nil {
		return err
	}
	if len(list) > 0 {
		m.N = min(list[0].N, maxBackupNumber-1) + 1
		m.PreviousRestore = list[0].At
	}
	b, err := m.encode()
	if err != nil {
		return err
	}
	return fileio.WriteNew(path+manifestSuffix, b)
}
