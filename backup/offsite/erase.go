package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
)

// Inventory is all that a folder stores of backups.
type Inventory struct {
	// Backups are those of [Folder.ListAll], then the unfinished ones and those of which only old versions remain.
	Backups []Remnant
	// LastWrite is the time of the latest upload, by the bucket's clock.
	LastWrite time.Time
	// Contested is set if this store is a copy, or another relay with its key is running.
	Contested bool
	// VersionsErr says why the old versions could not be listed.
	VersionsErr error
}

// Remnant is a backup of which any object or version is stored.
type Remnant struct {
	Backup
	hasManifest bool // in any version
	data        *version
}

// TakeInventory lists the folder with its old versions. Unless dryRun is set, it first announces
// a beat, which must precede [Folder.Erase] as it does every write.
func (f *Folder) TakeInventory(ctx context.Context, dryRun bool) (inv Inventory, err error) {
	var s folderScan
	if dryRun {
		s, err = f.scan(ctx, true)
	} else {
		s, err = f.announceBeat(ctx, func(*folderScan) {})
	}
	if err := cmp.Or(err, s.lineageErr); err != nil {
		return inv, err
	}
	inv.LastWrite = s.now
	if f.member != nil {
		inv.Contested = s.isCopy() || s.now.Before(s.self.Conflict.Until)
	}
	keys, err := f.client.listVersions(ctx, f.at.join("relay-"))
	inv.VersionsErr = err
	found := map[string]Remnant{}
	for _, b := range s.backups {
		found[b.Name] = Remnant{Backup: b, hasManifest: true}
	}
	withoutManifest := func(name string) Remnant {
		return Remnant{Backup: Backup{Name: name, Entry: backup.Entry{Path: f.at.join(name).String()}}}
	}
	for _, o := range s.unfinished {
		found[o.name] = withoutManifest(o.name)
	}
	for rest := range keys {
		rest = strings.TrimSuffix(rest, manifestSuffix)
		name, manifests, data := "relay-"+rest, keys[rest+manifestSuffix].old, keys[rest]
		if !backupName().MatchString(name) || len(manifests)+len(data.old) == 0 {
			continue
		}
		r, ok := found[name]
		if !ok {
			r = withoutManifest(name)
		}
		if !r.hasManifest && len(manifests) > 0 {
			var signed readResult[signedObject]
			signed.value.raw, signed.err = f.client.getVersion(ctx, manifests[len(manifests)-1])
			signed.value.manifest, signed.value.damage = f.parseSigned[signedManifest](manifestContext, signed.value.raw)
			r.Backup, r.hasManifest = f.describeBackup(name, signed, nil), true
			r.Foreign = r.Ours && s.isOfRival(r.origin)
		}
		if !data.visible && len(data.old) > 0 {
			r.data = &data.old[len(data.old)-1]
		}
		found[name] = r
	}
	inv.Backups = slices.SortedFunc(maps.Values(found), func(a, b Remnant) int {
		return cmp.Or(cmp.Compare(numberOf(b.Name), numberOf(a.Name)), cmp.Compare(b.Name, a.Name))
	})
	return inv, ctx.Err()
}

// isOfRival reports whether a writer that still has a marker wrote an object outside the store's lineage.
func (s folderScan) isOfRival(o origin) bool {
	_, known := s.findWriter(o.writer)
	return known && !s.inLineage(s.self.writer, o)
}

// ReadStart returns the first backup.MaxHeaderBytes of r. The error is fs.ErrNotExist if only its manifest is left.
func (f *Folder) ReadStart(ctx context.Context, r Remnant) ([]byte, error) {
	at := f.at.join(r.Name)
	var o minio.GetObjectOptions
	if r.data != nil {
		o.VersionID = r.data.id
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	body, _, _, err := f.client.s3.GetObject(withObjectLimit(ctx, math.MaxInt64/2), at.Bucket, at.Key, o)
	if err != nil {
		if err = translateObjectError(ctx, "download", at, err); errors.Is(err, fs.ErrNotExist) && r.Verified {
			return nil, fmt.Errorf("download %s: %w: %w", at, ErrUnavailable, errNotReturned) // a proxy may return 404
		}
		return nil, err
	}
	defer body.Close()
	start, err := io.ReadAll(io.LimitReader(body, backup.MaxHeaderBytes))
	return start, translateError(ctx, "download", at, err)
}

// ErrAppendOnly is the error of [Folder.Erase] in an append-only bucket.
var ErrAppendOnly = errors.New("the bucket is append-only: delete it with the provider's tools")

// Erase deletes a backup and its manifest with all their versions. The manifest goes last, so that
// the next inventory still lists a backup whose deletion was interrupted.
func (f *Folder) Erase(ctx context.Context, r Remnant) error {
	if f.client.appendOnly {
		return ErrAppendOnly
	}
	at := f.at.join(r.Name)
	for _, object := range []Location{at, f.at.join(r.Name + manifestSuffix)} {
		if err := f.client.removeObject(ctx, object); err != nil {
			return err
		}
	}
	keys, err := f.client.listVersions(ctx, at)
	if err == nil {
		err = f.client.removeHistory(ctx, keys[""], keys[manifestSuffix])
	}
	if err != nil {
		return fmt.Errorf("its old versions remain: %w", err)
	}
	return nil
}
