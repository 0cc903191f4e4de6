package offsite

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const (
	beatFolder = "beats"
	beatTime   = "20060102T150405.000000000Z"
	// beatOverlap exceeds the difference of two writers' clocks, which request signing limits.
	beatOverlap = time.Hour
)

// beatName matches beats/TIME-BEAT-ID, a marker that could not overwrite writer-ID.
var beatName = lazyregexp.New(`^` + beatFolder + `/[\dTZ.]+-(\d{15})-([^/]+)$`)

// writerOf returns the writer whose marker has the given name, if it is a marker.
func writerOf(name string) (id string, ok bool) {
	if m := beatName().FindStringSubmatch(name); m != nil {
		return m[2], true
	}
	return strings.CutPrefix(name, writerPrefix)
}

// putMarker prefers to overwrite w's marker, which adds no object and which every release reads.
func (f *Folder) putMarker(ctx context.Context, w writer, signed []byte) error {
	err := f.client.putBytes(ctx, f.at.join(writerPrefix+w.ID), signed)
	if rejected := mayBeLocked(err); rejected && f.client.appendOnly {
		name := fmt.Sprintf("%s-%015d-%s", time.Now().UTC().Format(beatTime), w.Beat, w.ID)
		return f.client.putBytes(ctx, f.at.join(beatFolder).join(name), signed)
	} else if rejected && w.Beat > 1 {
		return fmt.Errorf("%w; %s", err, appendOnlyHint)
	}
	return err
}

// beatIndex remembers each writer's highest beat, so that only recent ones are listed again.
type beatIndex struct {
	mu       sync.Mutex
	highest  map[string]object
	listedAt time.Time
}

// mergeInto brings the markers in objects, a listing of f, up to date. An append-only bucket may
// refuse to overwrite writer-ID, so putMarker stores later beats under beats/. Each writer's highest
// one replaces writer-ID in the listing, unless writer-ID was overwritten after it.
func (b *beatIndex) mergeInto(ctx context.Context, f *Folder, objects []object) ([]object, error) {
	if !slices.ContainsFunc(objects, func(o object) bool { return o.name == beatFolder+"/" }) {
		return objects, nil
	}
	b.mu.Lock()
	began, after := time.Now().UTC(), b.listedAt.Add(-beatOverlap).Format(beatTime)
	b.mu.Unlock()
	recent, err := f.client.list(ctx, f.at.join(beatFolder), after, false)
	if err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.listedAt = began
	if b.highest == nil {
		b.highest = map[string]object{}
	}
	for _, o := range recent {
		o.name = beatFolder + "/" + o.name
		if m := beatName().FindStringSubmatch(o.name); m != nil {
			if old := beatName().FindStringSubmatch(b.highest[m[2]].name); old == nil || old[1] <= m[1] {
				b.highest[m[2]] = o
			}
		}
	}
	for id, beat := range b.highest {
		name := writerPrefix + id
		if i := slices.IndexFunc(objects, func(o object) bool { return o.name == name }); i < 0 {
			objects = append(objects, beat)
		} else if !beat.modified.Before(objects[i].modified) {
			objects[i] = beat
		}
	}
	return objects, nil
}

// pickRecords returns the records in a listing that s must read. Of an append-only bucket, these
// are only the newest of each store, so that a start does not cost more as records accumulate.
func (f *Folder) pickRecords(s *folderScan, objects []object) (picked []object) {
	slices.SortFunc(objects, func(a, b object) int { return strings.Compare(b.name, a.name) })
	s.partlyRead = map[int64]bool{}
	counts := map[int64]int64{}
	for _, o := range objects {
		if !recordName().MatchString(o.name) {
			continue
		}
		store := parseRecordName(o.name).store
		counts[store]++
		if f.client.appendOnly && counts[store] > 3*keepRecords+f.extraRecords.Load() {
			s.partlyRead[store] = true
		} else {
			picked = append(picked, o)
		}
	}
	return picked
}

// needsOlderRecords reports whether s lacks a record that pruning would have kept. Any record may
// matter if a marker is unreadable, or to a restore after 0.7.0 or beside another relay; see
// legacyRefusals and ReviewRestore.
func (s folderScan) needsOlderRecords(restoring bool) bool {
	switch {
	case len(s.partlyRead) == 0:
		return false
	case slices.ContainsFunc(s.writers, func(w writer) bool { return w.readErr != nil }):
		return true
	case restoring && s.self.Legacy != numbers{}:
		return true
	case restoring && len(s.headWriters()) > 1:
		return true
	}
	line := s.self.lineage()
	for store := range s.partlyRead {
		full := slices.DeleteFunc(s.ownRecords(), func(r recordRef) bool {
			return r.store != store || len(r.pinned) > 0 || indexOf(line, r.writer) < 0
		})
		if len(full) < 2 {
			return true
		}
	}
	return false
}
