package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const manifestReaders = 8

var (
	backupName      = regexp.MustCompile(`^relay-\d{8}T\d{6}Z-(\d{6,15})\.db(\.age)?$`)
	fingerprintName = regexp.MustCompile(`^[0-9a-f]{4}(-[0-9a-f]{4}){3}$`)
)

// Folder is one relay's part of a bucket. It is safe for concurrent use, but calls of
// Upload, Prune and Mark must not overlap, nor calls of PutRecord.
type Folder struct {
	client      *Client
	at          Location
	fingerprint string
	key         wire.PublicKey // zero if only the fingerprint is known

	mu        sync.Mutex
	manifests map[object][]byte // of the last listing
}

// Folder returns the folder of a relay below prefix.
func (c *Client) Folder(prefix Location, key wire.PublicKey) *Folder {
	return &Folder{client: c, at: prefix.join(key.Fingerprint()), fingerprint: key.Fingerprint(), key: key}
}

// Folders lists the folders of all relays below prefix.
func (c *Client) Folders(ctx context.Context, prefix Location) (folders []*Folder, err error) {
	list, err := c.list(ctx, prefix)
	for _, o := range list {
		if name, ok := strings.CutSuffix(o.name, "/"); ok && fingerprintName.MatchString(name) {
			folders = append(folders, &Folder{client: c, at: prefix.join(name), fingerprint: name})
		}
	}
	return folders, err
}

// Resolve interprets a URL of the form PREFIX[/FINGERPRINT][/NAME]. Without a
// fingerprint it means the folder of key or, if key is zero, the only folder.
func (c *Client) Resolve(ctx context.Context, at Location, key wire.PublicKey) (f *Folder, name string, err error) {
	if parent, last := at.split(); backupName.MatchString(strings.TrimSuffix(last, manifestSuffix)) {
		at, name = parent, strings.TrimSuffix(last, manifestSuffix)
	}
	switch parent, last := at.split(); {
	case !key.IsZero() && last == key.Fingerprint():
		return c.Folder(parent, key), name, nil
	case fingerprintName.MatchString(last):
		return &Folder{client: c, at: at, fingerprint: last}, name, nil
	case !key.IsZero():
		return c.Folder(at, key), name, nil
	}
	folders, err := c.Folders(ctx, at)
	switch {
	case err != nil:
		return nil, "", err
	case len(folders) == 0:
		return nil, "", notFound(fmt.Sprintf("there are no backups in %s", at))
	case len(folders) > 1:
		return nil, "", fmt.Errorf("%w: %s has the backups of %d relays: set MBX_RELAY_KEY to choose one, or use a URL from agentmbx relay backups", backup.ErrRefused, at, len(folders))
	}
	return folders[0], name, nil
}

// notFound is fs.ErrNotExist with a complete message.
type notFound string

func (e notFound) Error() string { return string(e) }
func (notFound) Unwrap() error   { return fs.ErrNotExist }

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

	manifest []byte
}

// Entries returns list in the form of a folder's list, with ages as of now.
func Entries(list []Backup, now time.Time) (entries []backup.Entry) {
	for _, b := range list {
		if b.Ours {
			b.Age = now.Sub(b.Receipt.At)
		}
		entries = append(entries, b.Entry)
	}
	return entries
}

// List returns the backups that have a manifest, newest first by number.
func (f *Folder) List(ctx context.Context) ([]Backup, error) {
	list, _, err := f.scan(ctx)
	return list, err
}

// Find returns the named backup, or the newest verified one if name is "". The error
// is fs.ErrNotExist if there is none.
func (f *Folder) Find(ctx context.Context, name string) (Backup, error) {
	list, err := f.List(ctx)
	if err != nil {
		return Backup{}, err
	}
	for _, b := range list {
		if b.Name == name || name == "" && b.Verified {
			return b, nil
		}
	}
	return Backup{}, notFound(fmt.Sprintf("there is no %s in %s: list the backups with agentmbx relay backups; agentmbx relay verify URL clears a wrong failure mark", cmp.Or(name, "verified backup"), f.at))
}

// scan is List. It also returns the names of unfinished backups, which have no manifest.
func (f *Folder) scan(ctx context.Context) (list []Backup, unfinished []string, err error) {
	objects, err := f.client.list(ctx, f.at)
	if err != nil {
		return nil, nil, err
	}
	sizes := map[string]int64{}
	var manifests []object
	for _, o := range objects {
		sizes[o.name] = o.size
		if name, ok := strings.CutSuffix(o.name, manifestSuffix); ok && backupName.MatchString(name) {
			manifests = append(manifests, o)
		}
	}
	for _, o := range objects {
		if _, finished := sizes[o.name+manifestSuffix]; !finished && backupName.MatchString(o.name) {
			unfinished = append(unfinished, o.name)
		}
	}
	contents, err := f.readManifests(ctx, manifests)
	if err != nil {
		return nil, nil, err
	}
	for o, b := range contents {
		list = append(list, f.describe(strings.TrimSuffix(o.name, manifestSuffix), b, sizes))
	}
	slices.SortFunc(list, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(b.Receipt.N, a.Receipt.N), cmp.Compare(b.Name, a.Name))
	})
	return list, unfinished, nil
}

// readManifests downloads the manifests that changed since the last call.
func (f *Folder) readManifests(ctx context.Context, manifests []object) (map[object][]byte, error) {
	f.mu.Lock()
	cached := f.manifests
	f.mu.Unlock()
	var mu sync.Mutex
	contents := map[object][]byte{}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(manifestReaders)
	for _, o := range manifests {
		g.Go(func() (err error) {
			b, ok := cached[o]
			if !ok || o.etag == "" {
				b, err = f.client.getSmall(ctx, f.at.join(o.name), maxManifest)
			}
			if errors.Is(err, fs.ErrNotExist) { // pruned since the listing
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			contents[o] = b
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.manifests = contents
	return contents, nil
}

func (f *Folder) describe(name string, signed []byte, sizes map[string]int64) Backup {
	b := Backup{Name: name, manifest: signed}
	b.Path = f.at.join(name).String()
	m, err := parseSigned[manifest](f, manifestContext, signed)
	if _, signedName := (Location{Key: m.File}).split(); err == nil && signedName != name {
		err = errors.New("belongs to another backup")
	}
	if err != nil {
		b.Receipt.File, b.Problem = b.Path, "its manifest "+err.Error()
		b.Receipt.N, _ = strconv.ParseInt(backupName.FindStringSubmatch(name)[1], 10, 64) // digits, by the pattern
		return b
	}
	b.Receipt, b.StoreCreated, b.Ours = m.Receipt, m.StoreCreated, true
	switch size, ok := sizes[name]; {
	case !ok:
		b.Problem = "its object is missing"
	case size != m.Bytes:
		b.Problem = fmt.Sprintf("it has %d bytes, its manifest says %d", size, m.Bytes)
	case !m.Verified:
		b.Problem = cmp.Or(m.Problem, "not verified")
	default:
		b.Verified = true
	}
	return b
}
