package offsite

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const foreignProblem = "written by another relay with this key"

var (
	backupName      = lazyregexp.New(`^relay-\d{8}T\d{6}Z-(\d{6,15})\.db(\.age)?$`)
	fingerprintName = lazyregexp.New(`^[0-9a-f]{4}(-[0-9a-f]{4}){3}$`)
)

// Folder is one relay's part of a bucket. It is safe for concurrent use, but calls of
// Upload, Prune and Mark must not overlap, nor calls of PutRecord and PutChanges.
type Folder struct {
	client      *Client
	at          Location
	fingerprint string
	key         wire.PublicKey // zero if only the fingerprint is known

	member     Member // nil if the folder is not used as a store's own; see As
	signer     wire.PrivateKey
	announcing chan struct{} // holds a token during an upload of the member's beat
	reader     membership    // whose lineage is shown without a member
	changed    atomic.Bool
	hasWritten atomic.Bool // this process has saved a beat

	signed       objectCache[signedObject]
	records      objectCache[recordRef]
	beats        beatIndex
	extraRecords atomic.Int64 // see pickRecords
}

// Folder returns the folder of a relay below prefix.
func (c *Client) Folder(prefix Location, key wire.PublicKey) *Folder {
	return &Folder{client: c, at: prefix.join(key.Fingerprint()), fingerprint: key.Fingerprint(), key: key}
}

// FormerFolders returns the folders of the relay's former keys, given their fingerprints.
func (f *Folder) FormerFolders(fingerprints []string) (folders []*Folder) {
	prefix, _ := f.at.split()
	for _, name := range fingerprints {
		if name != f.fingerprint && fingerprintName().MatchString(name) {
			folders = append(folders, &Folder{client: f.client, at: prefix.join(name), fingerprint: name})
		}
	}
	return folders
}

// Folders lists the folders of all relays below prefix.
func (c *Client) Folders(ctx context.Context, prefix Location) (folders []*Folder, err error) {
	list, err := c.listObjects(ctx, prefix)
	for _, o := range list {
		if name, ok := strings.CutSuffix(o.name, "/"); ok && fingerprintName().MatchString(name) {
			folders = append(folders, &Folder{client: c, at: prefix.join(name), fingerprint: name})
		}
	}
	return folders, err
}

// Resolve interprets a URL of the form PREFIX[/FINGERPRINT][/NAME]. Without a
// fingerprint it means the folder of key or, if key is zero, the only folder.
func (c *Client) Resolve(ctx context.Context, at Location, key wire.PublicKey) (f *Folder, name string, err error) {
	if parent, last := at.split(); backupName().MatchString(strings.TrimSuffix(last, manifestSuffix)) {
		at, name = parent, strings.TrimSuffix(last, manifestSuffix)
	}
	switch parent, last := at.split(); {
	case !key.IsZero() && last == key.Fingerprint():
		return c.Folder(parent, key), name, nil
	case fingerprintName().MatchString(last):
		return &Folder{client: c, at: at, fingerprint: last}, name, nil
	case !key.IsZero():
		return c.Folder(at, key), name, nil
	}
	folders, err := c.Folders(ctx, at)
	switch {
	case err != nil:
		return nil, "", err
	case len(folders) == 0:
		return nil, "", notFoundError(fmt.Sprintf("there are no backups in %s", at))
	case len(folders) > 1:
		return nil, "", fmt.Errorf("%w: %s has the backups of %s: set MBX_RELAY_KEY to choose one, or use a URL from agentmbx relay backups", backup.ErrRefused, at, display.Plural(len(folders), "relay"))
	}
	return folders[0], name, nil
}

// notFoundError is fs.ErrNotExist with a complete message.
type notFoundError string

func (e notFoundError) Error() string { return string(e) }
func (notFoundError) Unwrap() error   { return fs.ErrNotExist }

// URL returns the folder's s3:// URL.
func (f *Folder) URL() string { return f.at.String() }

// Fingerprint identifies the relay that the folder belongs to.
func (f *Folder) Fingerprint() string { return f.fingerprint }

// Client returns the client that the folder uses.
func (f *Folder) Client() *Client { return f.client }

// Backup is a backup in a bucket. Path is its URL, and Ours reports whether its
// manifest has a valid signature. Age is not set.
type Backup struct {
	backup.Entry
	Name         string
	StoreCreated time.Time
	// Foreign is set if a copy of the store wrote it, or the original did after the copy was made.
	Foreign bool

	manifest  []byte
	readErr   error // the manifest is unreadable, so the backup may be intact
	origin    origin
	protected bool // its writer may be another running relay
}

// Unreadable reports whether the bucket did not return the manifest of b, which may be intact.
func (b Backup) Unreadable() bool { return b.readErr != nil }

// mayBeRestorable reports whether b is a verified backup of this lineage, or could be one.
func (b Backup) mayBeRestorable() bool {
	if b.readErr != nil {
		return true
	}
	return b.Verified && !b.Foreign
}

// Entries returns list in the form of a folder's list, with ages as of now.
func Entries(list []Backup, now time.Time) (entries []backup.Entry) {
	for _, b := range list {
		if b.Ours {
			b.Age = now.Sub(b.Receipt.At)
		}
		if b.Foreign {
			b.Ours, b.Verified, b.Problem = false, false, foreignProblem
		}
		entries = append(entries, b.Entry)
	}
	return entries
}

// List returns the backups that have a manifest and are not foreign, newest first by number.
// It fails if an unreadable object leaves open which ones are foreign.
func (f *Folder) List(ctx context.Context) ([]Backup, error) {
	s, err := f.readBackups(ctx)
	return slices.DeleteFunc(s.backups, func(b Backup) bool { return b.Foreign }), cmp.Or(err, s.lineageErr)
}

// ListAll also returns the foreign backups, and does not fail because of an unreadable object.
func (f *Folder) ListAll(ctx context.Context) ([]Backup, error) {
	s, err := f.readBackups(ctx)
	return s.backups, err
}

func (f *Folder) readBackups(ctx context.Context) (folderScan, error) {
	s, err := f.scan(ctx, false)
	if err != nil {
		return folderScan{}, err
	}
	f.changed.Store(s.needsCheckIn())
	return s, nil
}

// Find returns the named backup, or the newest verified one in List if name is "". The
// error is fs.ErrNotExist if there is none. It does not pass over an unreadable manifest.
func (f *Folder) Find(ctx context.Context, name string) (Backup, error) {
	s, err := f.readBackups(ctx)
	if err != nil {
		return Backup{}, err
	}
	matches := func(b Backup) bool { return b.Name == name }
	if name == "" {
		if s.lineageErr != nil {
			return Backup{}, s.lineageErr
		}
		matches = Backup.mayBeRestorable
	}
	if i := slices.IndexFunc(s.backups, matches); i >= 0 {
		return s.backups[i], s.backups[i].readErr
	}
	return Backup{}, notFoundError(fmt.Sprintf("there is no %s in %s: list the backups with agentmbx relay backups; agentmbx relay verify URL clears a wrong failure mark", cmp.Or(name, "verified backup"), f.at))
}

// copiesTimeout limits how long a bucket that hangs delays the restore of a local backup.
const copiesTimeout = 10 * time.Second

// VerifiedCopies is for backup.Reclaimer.InBucket. It omits the backups of other relays with this key.
func (f *Folder) VerifiedCopies(ctx context.Context) (map[string]func(context.Context) error, error) {
	timeout := copiesTimeout
	if f.client.AppendOnly() { // it may have thousands of objects
		timeout *= 6
	}
	// A deadline would also shorten the time that each object may take.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("list %s: %w: timed out", f.URL(), ErrUnavailable)) })
	defer timer.Stop()
	list, err := f.List(ctx)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	} else if err != nil {
		return nil, err
	}
	copies := map[string]func(context.Context) error{}
	for _, b := range list {
		if b.Verified && b.Ours {
			copies[b.Receipt.SHA256] = func(ctx context.Context) error { return f.Download(ctx, b, io.Discard, nil) }
		}
	}
	return copies, nil
}
