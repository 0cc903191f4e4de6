package offsite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const mailSuffix = "-mail"

// GenerationLife is how long a relay adds segments to one generation.
const GenerationLife = 24 * time.Hour

// listTimeout ends a listing of mail that hangs, which the client would retry for five minutes.
const listTimeout = 30 * time.Second

// ErrMailDamaged means that a segment of waiting mail is damaged, or is missing from its generation.
var ErrMailDamaged = errors.New("it is damaged or missing")

// Segments says which of the waiting mail in a bucket a store has, or has had. It maps the name of a
// generation to the number of the last such segment. It is a stored format.
//
// A generation with 0 is one that the store should have, although another store wrote it.
type Segments map[string]int64

// AllSegments is the number of a generation from which a store needs nothing more, and which it removes.
const AllSegments = math.MaxInt64

// Add adds the segments of other to s.
func (s Segments) Add(other Segments) {
	for name, n := range other {
		s[name] = max(s[name], n)
	}
}

var generationName = lazyregexp.New(`^(\d{15})-(\d{1,15})-([\w.-]{1,64})$`)

// generation is a folder of segments that one process has written.
type generation struct {
	name         string
	number       int64 // when it began, in Unix milliseconds; above those that it replaces
	storeCreated time.Time
	writer       string
	segments     []segment // by number; see listSegments
}

func parseGenerationName(name string) (g generation, ok bool) {
	m := generationName().FindStringSubmatch(name)
	if m == nil {
		return g, false
	}
	g.number, _ = strconv.ParseInt(m[1], 10, 64) // the pattern matches only digits
	created, _ := strconv.ParseInt(m[2], 10, 64)
	g.name, g.storeCreated, g.writer = name, time.UnixMilli(created).UTC(), m[3]
	return g, true
}

// mailAt is beside the relay's folder, not in it, because a prune lists that folder recursively.
func (f *Folder) mailAt() Location { return Location{f.at.Bucket, f.at.Key + mailSuffix} }

func (f *Folder) listMailFolder(ctx context.Context, dir Location) ([]object, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return f.client.listObjects(ctx, dir)
}

// listGenerations returns the generations of all writers, oldest first. It lists their segments
// instead of their folders, because some buckets keep listing a folder that has been emptied.
//
// An append-only bucket may have too many segments for that, so its generations are returned without them.
func (f *Folder) listGenerations(ctx context.Context) ([]generation, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	recursive := !f.client.appendOnly
	objects, err := f.client.list(ctx, f.mailAt(), "", recursive)
	byName := map[string]generation{}
	for _, o := range objects {
		name, rest, inFolder := strings.Cut(o.name, "/")
		g, ok := byName[name]
		if !ok {
			g, ok = parseGenerationName(name)
		}
		o.name = rest
		counts := g.addSegment(o) || !recursive
		if ok && inFolder && counts {
			byName[name] = g
		}
	}
	for _, g := range byName {
		g.sortSegments()
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b generation) int { return cmp.Compare(a.name, b.name) }), err
}

// listSegments fills in g.segments.
func (f *Folder) listSegments(ctx context.Context, g *generation) error {
	objects, err := f.listMailFolder(ctx, f.mailAt().join(g.name))
	g.segments = nil
	for _, o := range objects {
		g.addSegment(o)
	}
	g.sortSegments()
	return err
}

// completeListing fills in the segments of a result of listGenerations, if it has none.
func (f *Folder) completeListing(ctx context.Context, g *generation) error {
	if len(g.segments) > 0 {
		return nil
	}
	return f.listSegments(ctx, g)
}

// addSegment adds an object of g's folder, and reports whether that is a segment.
func (g *generation) addSegment(o object) bool {
	s, ok := parseSegmentName(o.name)
	if ok {
		s.listed = o
		g.segments = append(g.segments, s)
	}
	return ok
}

func (g generation) sortSegments() {
	slices.SortFunc(g.segments, func(a, b segment) int { return cmp.Compare(a.n, b.n) })
}

// HasMail reports whether g has more than end segments.
func (g generation) HasMail() bool {
	return slices.ContainsFunc(g.segments, func(s segment) bool { return s.part != partEnd })
}

// last returns the number of g's last segment, or 0.
func (g generation) last() int64 {
	if len(g.segments) == 0 {
		return 0
	}
	return g.segments[len(g.segments)-1].n
}

// expires returns when the last of g's mail expires.
func (g generation) expires() (at time.Time) {
	for _, s := range g.segments {
		at = later(at, s.expires)
	}
	return at
}

// modified returns when g was last written, by the bucket's clock.
func (g generation) modified() (at time.Time) {
	for _, s := range g.segments {
		at = later(at, s.listed.modified)
	}
	return at
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// firstMissing returns the lowest number above after and up to through that g lacks, or 0.
func (g generation) firstMissing(after, through int64) int64 {
	for _, s := range g.segments {
		if s.n == after+1 {
			after++
		}
	}
	if after >= through {
		return 0
	}
	return after + 1
}

// missingError describes the segment n of g, which is not listed.
func (f *Folder) missingError(g generation, n int64) error {
	return fmt.Errorf("segment %d of %s: %w", n, f.mailAt().join(g.name), ErrMailDamaged)
}

// inheritsMail reports whether the store continues the writer with the given ID. An ancestor that has
// written its marker again is a rival, and keeps its own mail.
func (f *Folder) inheritsMail(s folderScan, id string) bool {
	w, known := s.findWriter(id)
	switch {
	case id == s.self.ID:
		return true
	case known:
		return s.self.succeeds(w)
	case f.member == nil, indexOf(s.self.Ancestors, id) >= 0: // its marker is damaged or was pruned
		return true
	}
	return slices.ContainsFunc(s.origins, func(o origin) bool { return o.writer == id && s.inLineage(s.self.writer, o) })
}

// scanWriters is scan for a caller that needs only the lineage.
func (f *Folder) scanWriters(ctx context.Context) (folderScan, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*listTimeout) // an append-only bucket may have thousands of manifests
	defer cancel()
	s, err := f.scan(ctx, false)
	return s, cmp.Or(err, s.lineageErr)
}
