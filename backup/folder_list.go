package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Entry describes a backup in a listing.
type Entry struct {
	Receipt  Manifest      `json:"receipt"` // the backup's manifest
	Path     string        `json:"path"`
	Age      time.Duration `json:"age_ns"`
	Verified bool          `json:"verified"` // its manifest says so, its size matches, and it has not failed since
	Ours     bool          `json:"ours"`     // made by this relay; other backups are listed but never counted or removed
	Problem  string        `json:"problem,omitempty"`
	// FailedAt is when it failed a verification or a drill; zero if it has not.
	FailedAt time.Time `json:"failed_at,omitzero"`
	// FormerKey is set for a backup from before a rekey; see [AdoptFormer]. It is never "latest".
	FormerKey bool `json:"former_key,omitempty"`

	size  int64  // the file's actual size
	asOwn *Entry // for a backup of another key, how it is listed if that key was the relay's
}

// isFailed reports whether e is a numbered backup of this relay that has failed a check.
func (e Entry) isFailed() bool { return e.Ours && e.Receipt.N > 0 && !e.FailedAt.IsZero() }

// isCounted reports whether e is a verified, numbered backup of this relay, and so counts
// for retention.
func (e Entry) isCounted() bool { return e.Ours && e.Verified && e.Receipt.N > 0 }

// countedBackups returns the entries that count for retention, in the order of list.
func countedBackups(list []Entry) []Entry {
	return slices.DeleteFunc(slices.Clone(list), func(e Entry) bool { return !e.isCounted() })
}

// List returns the backups that have manifests, newest first by Receipt.N. It reads
// only the manifests, not the backups. A missing folder has no backups.
func (f *Folder) List(ctx context.Context) ([]Entry, error) {
	// A backup that is pruned during a listing may have a successor that the listing lacks.
	for attempt := 1; ; attempt++ {
		list, err := f.listOnce(ctx)
		if err != nil || attempt == maxListings || !slices.ContainsFunc(list, Entry.wasRemoved) {
			return list, err
		}
	}
}

// maxListings limits how often List reads a folder that keeps changing.
const maxListings = 3

// wasRemoved reports whether e has a problem only because it was pruned while it was read.
func (e Entry) wasRemoved() bool {
	if e.Verified {
		return false
	}
	_, err := os.Lstat(e.Path + manifestSuffix)
	return errors.Is(err, fs.ErrNotExist)
}

func (f *Folder) listOnce(ctx context.Context) ([]Entry, error) {
	files, err := os.ReadDir(f.Dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, unix.ENOTDIR):
		return nil, f.notAFolderError()
	case err != nil:
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	var list []Entry
	for _, file := range files {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if name, ok := strings.CutSuffix(file.Name(), manifestSuffix); ok && file.Type().IsRegular() {
			f.reachStep("read manifest")
			if e, ok := f.readEntry(name); ok {
				list = append(list, e)
			}
		}
	}
	slices.SortStableFunc(list, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(b.Receipt.N, a.Receipt.N), b.Receipt.At.Compare(a.Receipt.At), cmp.Compare(b.Path, a.Path))
	})
	return list, nil
}

// readEntry describes the named backup from its manifest and its file's metadata. ok is
// false if the JSON file is unrelated to backups.
func (f *Folder) readEntry(name string) (e Entry, ok bool) {
	path := filepath.Join(f.Dir, name)
	r, err := ReadManifest(path)
	if err != nil {
		if !numberedName().MatchString(name) {
			return Entry{}, false
		}
		e = Entry{Path: path, Problem: "its manifest cannot be used: " + err.Error()}
		e.Receipt.File, e.Receipt.N = path, numberInName(name)
		return e, true
	}
	e = f.describeFile(path, r)
	if r.key != f.Key && filepath.Base(r.File) == name {
		return Entry{Receipt: r, Path: path, Age: e.Age, Problem: "it belongs to another relay, " + r.Fingerprint, asOwn: new(e)}, true
	}
	return e, true
}

// describeFile compares the file at path with its manifest, whichever key that has.
func (f *Folder) describeFile(path string, r Manifest) Entry {
	name := filepath.Base(path)
	e := Entry{Receipt: r, Path: path, Age: f.now().Sub(r.At)}
	st, err := os.Lstat(path)
	switch {
	case filepath.Base(r.File) != name:
		e.Problem = fmt.Sprintf("its manifest describes another file, %.100q", filepath.Base(r.File))
	case r.N != numberInName(name):
		e.Problem = fmt.Sprintf("its manifest has the number %d, which differs from its name", r.N)
	case errors.Is(err, fs.ErrNotExist):
		e.Ours, e.Problem = true, "its file is missing"
	case err != nil:
		e.Ours, e.Problem = true, err.Error()
	case !st.Mode().IsRegular():
		e.Problem = "it is not a regular file"
	case st.Size() != r.Bytes:
		e.Ours, e.Problem = true, fmt.Sprintf("it has %d bytes, its manifest says %d", st.Size(), r.Bytes)
	case !r.Verified:
		e.Ours, e.Problem = true, "not verified"
	default:
		e.Ours, e.Verified = true, true
	}
	if e.Ours && err == nil {
		e.size = st.Size()
		if failure, ok := f.readFailure(path, r.SHA256); ok {
			e.Verified, e.FailedAt = false, failure.At
			e.Problem = "failed a check at " + failure.At.Format(time.RFC3339) + ": " + failure.Fault
		}
	}
	return e
}
