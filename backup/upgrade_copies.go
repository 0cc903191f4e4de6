package backup

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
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

// companionSuffix matches what follows a replaced store's name in the names of its other files.
var companionSuffix = lazyregexp.New(`(-wal|-shm|-journal|\.json)$`)

// ListReplaced lists the stores that restores have replaced, damaged ones too, and the copies
// from before migrations, newest first. It ignores all other files in the rollback folder.
func ListReplaced(storeDir string) ([]ReplacedStore, error) {
	dir := filepath.Join(storeDir, rollbackFolder)
	files, err := os.ReadDir(dir)
	if err != nil && !isNotExist(err) {
		return nil, fmt.Errorf("list the replaced stores: %w", err)
	}
	var list []ReplacedStore
	for _, file := range files {
		info, err := file.Info()
		if isNotExist(err) {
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
	s.LeftOutMail = readMailMark(path)
	if m, err := ReadManifest(path); err == nil && filepath.Base(m.File) == first.Name() {
		s.Kind, s.At = ReplacedByRestore, m.At
	} else if at, err := time.Parse(rollbackTimeLayout, strings.Split(name, "-")[1]); err == nil {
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

// needsMigration reports whether this version migrates a store that has schema.
func needsMigration(schema int) bool {
	newest, err := sqlite.NewestSchema()
	return err == nil && schema < newest
}
