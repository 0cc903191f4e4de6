package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Source is a store that can be copied while it is in use.
type Source interface {
	Copy(ctx context.Context, path string, o sqlite.CopyOptions) error
	Size(ctx context.Context) (store.Size, error)
}

// Folder manages the directory that holds a relay's backups. A caller that changes it
// must hold the store's lock and the job's lease.
type Folder struct {
	Dir        string          // absolute path of the backup folder
	StoreDir   string          // absolute path of the store's folder
	Key        wire.PublicKey  // the relay's public key
	Keep       int             // number of verified backups to keep
	Recipients []age.Recipient // empty means no encryption
	// Redact omits all mail, alerts and alert deliveries from new backups, so that they
	// can be shared. Restoring such a backup brings none of them back.
	Redact bool
	// Config is the relay's configuration file, which encrypted backups include.
	Config  []byte
	Version string
	Log     *slog.Logger
	Now     func() time.Time
	// Free returns the free bytes on the device of dir. If nil, the system is asked.
	Free func(dir string) (int64, error)

	onStep func(name string)       // test hook, called before each step
	unlink func(path string) error // replaces os.Remove in tests
}

func (f *Folder) removeFile(path string) error {
	if f.unlink != nil {
		return f.unlink(path)
	}
	return os.Remove(path)
}

// reachStep calls the test hook, if there is one.
func (f *Folder) reachStep(name string) {
	if f.onStep != nil {
		f.onStep(name)
	}
}

// numberedName matches the names of numbered backups and their manifests.
var numberedName = regexp.MustCompile(`^relay-\d{8}T\d{6}Z-(\d{6,15})\.db(\.age)?(\.json)?$`)

// backupName returns the file name of backup number n.
func (f *Folder) backupName(at time.Time, n int64) string {
	name := fmt.Sprintf("relay-%s-%06d.db", at.UTC().Format("20060102T150405Z"), n)
	if len(f.Recipients) > 0 {
		name += ".age"
	}
	return name
}

// shortKey abbreviates a relay's key for file names, so that relays that share a folder do
// not sweep each other's files.
func shortKey(key wire.PublicKey) string {
	return strings.ReplaceAll(key.Fingerprint(), "-", "")[:8]
}

// partialSuffix returns the suffix of this relay's unfinished files.
func (f *Folder) partialSuffix() string { return "." + shortKey(f.Key) + ".partial" }

// isPartial reports whether name is one of this relay's unfinished files.
func (f *Folder) isPartial(name string) bool {
	base, ok := strings.CutSuffix(name, f.partialSuffix())
	return ok && base != "" && !strings.Contains(base, "\n")
}

// Entry describes a backup in a listing.
type Entry struct {
	Receipt  Receipt       `json:"receipt"`
	Path     string        `json:"path"`
	Age      time.Duration `json:"age_ns"`
	Verified bool          `json:"verified"` // its manifest says so, its size matches, and it has not failed since
	Ours     bool          `json:"ours"`     // made by this relay; other backups are listed but never counted or removed
	Problem  string        `json:"problem,omitempty"`
	// FailedAt is when it failed a verification or a drill; zero if it has not.
	FailedAt time.Time `json:"failed_at,omitzero"`

	size int64 // the file's actual size
}

// isFailed reports whether e is a numbered backup of this relay that has failed a check.
func (e Entry) isFailed() bool { return e.Ours && e.Receipt.N > 0 && !e.FailedAt.IsZero() }

// isCounted reports whether e is a verified, numbered backup of this relay, and so counts
// for retention.
func (e Entry) isCounted() bool { return e.Ours && e.Verified && e.Receipt.N > 0 }

// countedBackups returns the entries that count for retention, in the order of list.
func countedBackups(list []Entry) (kept []Entry) {
	for _, e := range list {
		if e.isCounted() {
			kept = append(kept, e)
		}
	}
	return kept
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
	r, err := ReadReceipt(path)
	if err != nil {
		if !numberedName.MatchString(name) {
			return Entry{}, false
		}
		e = Entry{Path: path, Problem: "its manifest cannot be used: " + err.Error()}
		e.Receipt.File, e.Receipt.N = path, numberInName(name)
		return e, true
	}
	e = Entry{Receipt: r, Path: path, Age: f.now().Sub(r.At)}
	st, err := os.Lstat(path)
	switch {
	case filepath.Base(r.File) != name:
		e.Problem = fmt.Sprintf("its manifest describes another file, %.100q", filepath.Base(r.File))
	case r.key != f.Key:
		e.Problem = "it belongs to another relay, " + r.Fingerprint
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
	return e, true
}

func (f *Folder) logger() *slog.Logger {
	if f.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return f.Log
}

func (f *Folder) now() time.Time {
	if f.Now == nil {
		return time.Now()
	}
	return f.Now()
}

// numberInName returns the number in a numbered backup's name, or 0 for any other name.
func numberInName(name string) (n int64) {
	if m := numberedName.FindStringSubmatch(name); m != nil {
		n, _ = strconv.ParseInt(m[1], 10, 64) // the pattern matches only digits
	}
	return n
}

// nextNumber returns a number above those of all this relay's backups. It ignores other
// relays' backups and invalid manifests.
func (f *Folder) nextNumber(list []Entry) (int64, error) {
	n, last := int64(0), ""
	for _, e := range list {
		if e.Ours && e.Receipt.N > n {
			n, last = e.Receipt.N, e.Path
		}
	}
	if n >= maxBackupNumber {
		return 0, fmt.Errorf("%w: %s has the highest possible backup number, so no backup can follow it: move it and its manifest out of the folder",
			ErrRefused, last)
	}
	return n + 1, nil
}
