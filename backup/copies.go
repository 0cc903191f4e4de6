package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DownloadStoreDir replaces the store's folder in the restore command of a downloaded backup.
// It is a stored format: only this marks a numbered backup as one that [OlderCopies.Prune] may remove.
const DownloadStoreDir = "DIR"

// timedName matches the names that [Folder.Create] chooses in a folder that the operator named.
var timedName = lazyregexp.New(`^relay-\d{8}T\d{6}\.\d{3}Z\.db(\.age)?$`)

// OlderCopies are a relay's backups that precede a new one, in a folder that the operator named.
// The folder may also hold those of other relays and stores.
type OlderCopies struct {
	folder *Folder
	latest Manifest
	list   []Entry // newest first
}

// ListOlderCopies reads the manifests in dir, where the backup latest was or will be saved.
func ListOlderCopies(ctx context.Context, dir string, latest Manifest) (*OlderCopies, error) {
	key, err := wire.ParsePublicKey(latest.RelayKey)
	if err != nil {
		return nil, fmt.Errorf("read the relay key of the new backup: %w", err)
	}
	folder := &Folder{Dir: filepath.Clean(dir), Key: key}
	list, err := folder.List(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(e Entry) bool { return e.Receipt.key != key || !e.Receipt.At.Before(latest.At) })
	// Numbers give no order here: only downloads have them, and they restart on a new volume.
	slices.SortStableFunc(list, func(a, b Entry) int { return b.Receipt.At.Compare(a.Receipt.At) })
	return &OlderCopies{folder: folder, latest: latest, list: list}, nil
}

// NewestPredatesStore returns the newest copy if it was taken before the new backup's store
// was created. The relay has then started again with an empty store.
func (c *OlderCopies) NewestPredatesStore() (Entry, bool) {
	if len(c.list) == 0 {
		return Entry{}, false
	}
	newest := c.list[0]
	if c.latest.SharesStore(newest.Receipt) || !newest.Receipt.At.Before(c.latest.StoreCreated) {
		return Entry{}, false
	}
	return newest, true
}

// SharesStore reports whether other is known to be a backup of m's store, under m's relay key. A
// manifest without StoreCreated names its store only by the epoch, which is random.
func (m Manifest) SharesStore(other Manifest) bool {
	switch {
	case other.RelayKey != m.RelayKey:
		return false
	case !other.StoreCreated.IsZero():
		return other.StoreCreated.Equal(m.StoreCreated)
	}
	return other.Epoch != "" && other.Epoch == m.Epoch
}

// Expired returns the paths of this store's copies that have keep newer good ones, counting the
// new backup.
func (c *OlderCopies) Expired(keep int) (paths []string) {
	good := 1
	for _, e := range c.list {
		if !isRoutineCopy(e) || !c.latest.SharesStore(e.Receipt) {
			continue
		}
		// A file of another size may not be the one that its manifest describes. A missing
		// one, which has size 0, is what an interrupted Prune leaves.
		if good >= keep && slices.Contains([]int64{0, e.Receipt.Bytes}, e.size) {
			paths = append(paths, e.Path)
		}
		if e.Verified {
			good++
		}
	}
	return paths
}

// isRoutineCopy reports whether e is a complete backup whose name the operator did not choose.
// A numbered one must be a download, because the relay's own retention covers the original.
func isRoutineCopy(e Entry) bool {
	if !e.Ours || e.Receipt.Redacted {
		return false
	}
	if e.Receipt.N > 0 {
		return e.Receipt.TakenFrom(DownloadStoreDir)
	}
	return timedName().MatchString(filepath.Base(e.Path))
}

// Prune removes the [OlderCopies.Expired] copies, and returns the paths of those that it removed,
// even with an error. It returns [ErrRefused] unless the new backup is in the folder, verified
// and not redacted. Several processes may prune one folder at once.
func (c *OlderCopies) Prune(keep int) (removed []string, err error) {
	expired := c.Expired(keep)
	if len(expired) == 0 {
		return nil, nil
	}
	if e, _ := c.folder.readEntry(filepath.Base(c.latest.File)); !e.Verified || e.Receipt.Redacted {
		return nil, fmt.Errorf("%w: %s is missing, damaged or redacted", ErrRefused, c.latest.File)
	}
	for _, path := range slices.Backward(expired) {
		if removeErr := removeCopy(path); removeErr != nil {
			err = errors.Join(err, removeErr)
			continue
		}
		removed = append(removed, path)
	}
	return removed, err
}

// removeCopy removes the manifest last, so that the next run finishes an interrupted removal.
// Unlike the backup folder, this one is never swept.
func removeCopy(path string) error {
	for _, suffix := range []string{"", failedSuffix, manifestSuffix} {
		if err := os.Remove(path + suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// MaxClockLead is how far in the future a copy may be dated and still count as recent. The relay's
// clock dates it, and is rarely in step with this machine's.
const MaxClockLead = 5 * time.Minute

// FindRecentCopy returns the newest backup in f whose manifest matches, and that is complete, undamaged,
// not redacted and less than maxAge old. It returns nil if there is none. It ignores f.Key.
func FindRecentCopy(ctx context.Context, f *Folder, maxAge time.Duration, matches func(Manifest) bool) (*Entry, error) {
	list, err := f.List(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(list, func(a, b Entry) int { return b.Receipt.At.Compare(a.Receipt.At) })
	for _, listed := range list {
		m := listed.Receipt
		if listed.Age >= maxAge || listed.Age < -MaxClockLead || m.Redacted || !matches(m) {
			continue
		}
		e, _ := (&Folder{Dir: f.Dir, Key: m.key, Now: f.Now}).readEntry(filepath.Base(listed.Path))
		// The file's own time keeps a copy from counting once its date in the future has come.
		info, err := os.Lstat(e.Path)
		if !e.Verified || err != nil || f.now().Sub(info.ModTime()) >= maxAge {
			continue
		}
		if sum, err := HashFile(ctx, e.Path); err == nil && sum == m.SHA256 { // an unreadable copy is no good either
			return &e, nil
		}
	}
	return nil, ctx.Err()
}

// HashFile returns the SHA-256 of a regular file, as a manifest has it.
func HashFile(ctx context.Context, path string) (string, error) {
	sum, err := fileio.HashFile(ctx, path, io.Discard, func(int64, int64) {})
	if err != nil {
		return "", err
	}
	return sum.Hex(), nil
}
