package offsite

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/backup"
)

// versionsTimeout limits how long old versions delay a backup. The next prune continues.
const versionsTimeout = time.Minute

type version struct {
	at       Location
	id       string
	modified time.Time
	size     int64
}

// history is what a versioned bucket stores under one key, apart from the current object.
type history struct {
	old, deleteMarkers []version // oldest first
	visible, deleted   bool      // both are false for a key that is not listed
}

// listVersions returns the histories of the keys that begin with prefix, by the rest of the key.
// A bucket that has shown no sign of versioning need not allow or implement the request.
func (c *Client) listVersions(ctx context.Context, prefix Location) (map[string]history, error) {
	keys := map[string]history{}
	for o := range c.s3.ListObjectsIter(withListing(ctx), prefix.Bucket, minio.ListObjectsOptions{Prefix: prefix.Key, Recursive: true, WithVersions: true, MaxKeys: pageEntries}) {
		v := version{Location{prefix.Bucket, o.Key}, o.VersionID, o.LastModified.UTC(), o.Size}
		if o.Err != nil {
			if !c.versioned.Load() || minio.ToErrorResponse(o.Err).Code == minio.NotImplemented {
				return nil, nil
			}
			return nil, translateError(ctx, "list the versions in", prefix, o.Err)
		}
		name := strings.TrimPrefix(o.Key, prefix.Key)
		h := keys[name]
		isCurrent := o.IsLatest && !o.IsDeleteMarker
		switch {
		case v.id == "" || isCurrent:
			h.visible = true
		case o.IsDeleteMarker:
			h.deleteMarkers, h.deleted = append(h.deleteMarkers, v), h.deleted || o.IsLatest
		default:
			h.old = append(h.old, v)
		}
		keys[name] = h
	}
	for _, h := range keys {
		for _, list := range [][]version{h.old, h.deleteMarkers} {
			slices.SortFunc(list, func(a, b version) int { return a.modified.Compare(b.modified) })
		}
	}
	return keys, translateError(ctx, "list the versions in", prefix, ctx.Err())
}

// removeHistory removes the delete markers last, so that a failure makes no old version current.
func (c *Client) removeHistory(ctx context.Context, keys ...history) error {
	for _, h := range keys {
		for _, v := range slices.Concat(h.old, h.deleteMarkers) {
			if err := c.removeVersion(ctx, v.at, v.id); err != nil {
				return err
			}
		}
	}
	return nil
}

// pruneVersions removes the old versions of this store's marker, and of the deleted objects
// that retention would not keep. The operator may need any other to undo a deletion.
func (f *Folder) pruneVersions(ctx context.Context, s folderScan, r Retention) error {
	ctx, cancel := context.WithTimeout(ctx, versionsTimeout)
	defer cancel()
	keys, err := f.client.listVersions(ctx, f.at.join(""))
	if err != nil {
		return err
	}
	oldestRecord, good := s.oldestKeptRecord(r), s.goodBackups(r)
	checkNewest := sync.OnceValue(func() error { return f.checkNewest(ctx, good[0], &Retention{Checked: r.Checked}) })
	var g errgroup.Group
	g.SetLimit(maxParallelReads)
	for name, h := range keys {
		base, isManifest := strings.CutSuffix(name, manifestSuffix)
		record, isRecord := strings.CutPrefix(name, recordFolder+"/")
		_, hasManifest := keys[base+manifestSuffix]
		g.Go(func() error {
			switch {
			case name == writerPrefix+s.self.ID && h.visible:
				return f.client.removeHistory(ctx, h)
			case !h.deleted || h.visible || keys[base].visible:
			case strings.HasPrefix(name, writerPrefix):
				return f.removeIfOurs(ctx, s, r, writerContext, h)
			case isRecord && recordName().MatchString(record):
				if ref := parseRecordName(record); ref.n < oldestRecord && ref.store == r.StoreCreated.UnixMilli() {
					return f.removeIfOurs(ctx, s, r, recordContext, h)
				}
			case backupName().MatchString(base) && isManifest == hasManifest:
				// Unscheduled backups after a restore expire first. removeIfOurs reads which kind this one was.
				if !r.hasExpired(backup.Manifest{N: numberOf(base), Unscheduled: true, AfterRestore: true}, good) {
					return nil
				}
				if err := checkNewest(); err != nil {
					return err
				}
				return f.removeIfOurs(ctx, s, r, manifestContext, keys[base+manifestSuffix], keys[base])
			}
			return nil
		})
	}
	return g.Wait()
}

// goodBackups returns the backups that count for retention, newest first.
func (s folderScan) goodBackups(r Retention) []Backup {
	return slices.DeleteFunc(slices.Clone(s.backups), func(b Backup) bool {
		return !b.Verified || b.Foreign || !b.StoreCreated.Equal(r.StoreCreated)
	})
}

// hasExpired reports whether the good backups that are newer than m replace it.
func (r Retention) hasExpired(m backup.Manifest, good []Backup) bool {
	rule := r.newRule()
	for _, b := range good {
		if b.Receipt.N > m.N {
			rule.Count(b.Receipt)
		}
	}
	expired, _ := rule.Decide(m)
	return expired
}

// oldestKeptRecord returns the lowest number of a record that retention keeps, or 0 while it
// would keep more than there are.
func (s folderScan) oldestKeptRecord(r Retention) (oldest int64) {
	if own := ofStore(s.ownRecords(), r.StoreCreated); len(own) >= keepRecords {
		oldest = own[0].n
		for name := range recordsToKeep(own) {
			oldest = min(oldest, parseRecordName(name).n)
		}
	}
	return oldest
}

// removeIfOurs removes the histories of a deleted document and of the object that it describes,
// if its last version shows that this store may. An unfinished backup has no document.
func (f *Folder) removeIfOurs(ctx context.Context, s folderScan, r Retention, signedAs string, doc history, described ...history) error {
	if len(doc.old) > 0 {
		last := doc.old[len(doc.old)-1]
		defer f.client.reserveRead(ctx, last.size)()
		signed, err := f.client.getVersion(ctx, last)
		if err != nil {
			return translateObjectError(ctx, "download an old version of", last.at, err)
		}
		d, damage := f.parseSigned[struct {
			ID, Writer    string    // a marker has the first, and other documents the second
			StoreCreated  time.Time `json:"store_created"`
			N             int64
			At            time.Time
			StoreRestored time.Time `json:"store_restored"`
			Redacted      bool
			Unscheduled   bool
			AfterRestore  bool `json:"after_restore"`
			NewHosts      bool `json:"new_hosts"`
		}](signedAs, signed)
		id := cmp.Or(d.Writer, d.ID)
		_, known := s.findWriter(id)
		gone := !known && s.isAbandoned(last.modified) && !s.isCopy() && !s.spareOthers // its marker was pruned
		ofOtherStore := signedAs == manifestContext && !d.StoreCreated.Equal(r.StoreCreated)
		if damage != nil || ofOtherStore {
			return nil
		}
		m := backup.Manifest{N: d.N, At: d.At, StoreRestored: d.StoreRestored, Redacted: d.Redacted, Unscheduled: d.Unscheduled, AfterRestore: d.AfterRestore, NewHosts: d.NewHosts}
		if signedAs == manifestContext && !r.hasExpired(m, s.goodBackups(r)) {
			return nil
		}
		if !gone && !s.mayChange(id) {
			return nil
		}
	}
	return f.client.removeHistory(ctx, append(described, doc)...) // a retry needs the document
}

func (c *Client) getVersion(ctx context.Context, v version) ([]byte, error) {
	body, _, _, err := c.s3.GetObject(withObjectLimit(ctx, documentLimit(v.size)), v.at.Bucket, v.at.Key, minio.GetObjectOptions{VersionID: v.id})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(io.LimitReader(body, maxRecord))
}
