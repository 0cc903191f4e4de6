package offsite

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	writerPrefix     = "writer-"
	maxWriter        = 1 << 20
	maxParallelReads = 8
	maxListings      = 3 // of a folder that keeps changing
)

// survey is a folder's contents as one store sees them.
type survey struct {
	writers    []writer
	backups    []Backup    // with a manifest, newest first by number
	records    []recordRef // newest first
	unfinished []object    // backups without a manifest
	origins    []origin    // of the backups and records
	now        time.Time   // by the bucket's clock: the time of the latest write

	self  membership // the store's writer, or the new one that its next write creates
	saved []byte     // the state that the store has saved
}

// readSurvey reads the folder. Only a survey with the records is complete enough for a write.
func (f *Folder) readSurvey(ctx context.Context, withRecords bool) (s survey, err error) {
	if withRecords { // first, so that the writer of each is listed too
		if err := f.scanRecords(ctx, &s); err != nil {
			return s, err
		}
	}
	if err := f.scanObjects(ctx, &s); err != nil {
		return s, err
	}
	// The store is read last. It saves a beat before uploading it, so the listing is not
	// ahead of it even if a replica is writing.
	saved, place := f.reader, ""
	if f.member != nil {
		if s.saved, place, err = f.member.Load(ctx); err != nil {
			return s, err
		}
		saved = parseMembership(s.saved)
	}
	if s.continuesWriter(saved, place, f.hasWritten.Load()) {
		s.self = saved
	} else {
		s.self = s.forkWriter(saved.writer, place)
		if f.member == nil && len(s.writers) == 0 {
			s.self.ID = "" // the only writer, as in 0.7.0
		}
	}
	if err := f.adoptOwnBackups(ctx, &s); err != nil {
		return s, err
	}
	for i := range s.backups {
		b := &s.backups[i]
		b.Foreign = !s.inLineage(s.self.writer, b.origin)
		b.protected = b.Foreign || f.member != nil && !s.mayChange(b.origin.writer)
	}
	return s, nil
}

// adoptOwnBackups extends the store's lineage to the backups that it took while it ran
// 0.7.0, as after a rollback. They name no writer, and a recovery would pass over them.
func (f *Folder) adoptOwnBackups(ctx context.Context, s *survey) error {
	var taken []string
	for _, b := range s.backups {
		if f.member == nil || !b.Ours || b.origin.writer != "" || b.Receipt.N <= s.self.Legacy.Backup {
			continue
		}
		if taken == nil {
			var err error
			if taken, err = f.member.RecentBackups(ctx); err != nil || len(taken) == 0 {
				return err
			}
		}
		if slices.Contains(taken, b.Receipt.SHA256) {
			s.self.Legacy.Backup, s.self.LegacySince = b.Receipt.N, time.Time{}
		}
	}
	return nil
}

// readSigned lists the folder, and reads its manifests and writers. If one is removed meanwhile,
// it starts again, because the listing may lack the backup that replaced it.
func (f *Folder) readSigned(ctx context.Context) (objects []object, contents map[object][]byte, err error) {
	for range maxListings {
		if objects, err = f.client.listObjects(ctx, f.at); err != nil {
			return nil, nil, err
		}
		signed := slices.DeleteFunc(slices.Clone(objects), func(o object) bool {
			name, isManifest := strings.CutSuffix(o.name, manifestSuffix)
			return !(isManifest && backupName.MatchString(name)) && !strings.HasPrefix(name, writerPrefix)
		})
		contents, err = f.signed.readChanged(ctx, signed, func(ctx context.Context, name string) ([]byte, error) {
			if strings.HasPrefix(name, writerPrefix) {
				return f.client.getSmall(ctx, f.at.join(name), maxWriter)
			}
			return f.client.getSmall(ctx, f.at.join(name), maxManifest)
		})
		if err != nil || len(contents) == len(signed) {
			break
		}
	}
	return objects, contents, err
}

// scanObjects adds the writers and backups to s.
func (f *Folder) scanObjects(ctx context.Context, s *survey) error {
	objects, contents, err := f.readSigned(ctx)
	if err != nil {
		return err
	}
	sizes := map[string]int64{}
	for _, o := range objects {
		sizes[o.name] = o.size
		if o.modified.After(s.now) {
			s.now = o.modified
		}
	}
	for _, o := range objects {
		if _, finished := sizes[o.name+manifestSuffix]; !finished && backupName.MatchString(o.name) {
			s.unfinished = append(s.unfinished, o)
		}
	}
	for o, content := range contents {
		if id, ok := strings.CutPrefix(o.name, writerPrefix); !ok {
			b := f.describeBackup(strings.TrimSuffix(o.name, manifestSuffix), content, sizes)
			b.origin.modified = o.modified
			s.backups, s.origins = append(s.backups, b), append(s.origins, b.origin)
		} else if w, err := parseSigned[writer](f, writerContext, content); err == nil && w.ID == id {
			// The objects of a damaged writer count as legacy ones until it is rewritten.
			w.modified = o.modified
			s.writers = append(s.writers, w)
		}
	}
	slices.SortFunc(s.backups, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(b.Receipt.N, a.Receipt.N), cmp.Compare(b.Name, a.Name))
	})
	return nil
}

// objectCache holds what was read from the objects of the last listing.
type objectCache[T any] struct {
	mu   sync.Mutex
	last map[object]T
}

// readChanged calls get for the objects that changed since the last call.
func (c *objectCache[T]) readChanged(ctx context.Context, objects []object, get func(ctx context.Context, name string) (T, error)) (map[object]T, error) {
	c.mu.Lock()
	cached := c.last
	c.mu.Unlock()
	var mu sync.Mutex
	contents := map[object]T{}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxParallelReads)
	for _, o := range objects {
		g.Go(func() (err error) {
			v, ok := cached[o]
			if !ok || o.etag == "" {
				v, err = get(ctx, o.name)
			}
			if errors.Is(err, fs.ErrNotExist) { // pruned since the listing
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			contents[o] = v
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = contents
	return contents, nil
}
