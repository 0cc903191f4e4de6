package sink

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/gofrs/flock"
	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

const (
	// JSONLSize is how large a file gets before it is put aside, when nobody says
	// otherwise.
	JSONLSize = 64 << 20
	// JSONLRemember is of how many events, the last ones, another delivery is noticed.
	JSONLRemember = 1 << 18
	// rotatedFilesToScan is from how many of the files that were put aside they are learned at a
	// start, on top of the one at hand.
	rotatedFilesToScan = 4
)

// JSONL is a sink in a file of JSON lines, each an event as evidence.Event has it. When
// a write returns nil, its lines are on the disk.
//
// An event that comes again is not written again while it is one of the last
// JSONLRemember; after a restart, of those that stand in the file and in the last four
// that were put aside. One that comes again later, since it was recovered behind a long
// queue or a person had it tried again, is written once more: readers take one line of
// each event_id.
//
// A line {"buried": …} names a resource that was deleted: readers drop what is fenced by
// it in that version or an earlier one, wherever it stands.
//
// Safe for concurrent use. The file is for one process at a time.
type JSONL struct {
	lock    *flock.Flock
	pruning sync.Mutex // held while old files are removed

	mu   sync.Mutex
	file lineFile
	seen recentIDs
}

var _ evidence.Sink = (*JSONL)(nil)

// ErrInUse is returned when another process has the file open as a sink.
var ErrInUse = errors.New("another process is writing to this file: stop it or choose another path")

// OpenJSONL opens the file at path, or makes it; its folder has to be there. One that
// would grow beyond most bytes is put aside, as NAME.000001.jsonl and on. Another
// program's file is refused. Where path is a link, all of this is about the file that it
// leads to.
func OpenJSONL(path string, maxSize int64) (*JSONL, error) {
	path, err := resolveLinks(path)
	if err != nil {
		return nil, err
	}
	s := &JSONL{lock: flock.New(path+".lock", flock.SetPermissions(0o600)), file: lineFile{path: path, maxSize: maxSize}, seen: newRecentIDs(JSONLRemember)}
	s.file.onLine = s.indexLine
	switch held, err := s.lock.TryLock(); {
	case err != nil:
		return nil, err
	case !held:
		return nil, fmt.Errorf("%s: %w", path, ErrInUse)
	}
	if err := s.loadRecent(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// resolveLinks is the one path of a file that all who write to it lock, whatever name they
// know it by. A file that is missing is made: only then a link to it leads somewhere.
func resolveLinks(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	if err := f.Close(); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// loadRecent learns which events came last. They may have been put aside.
func (s *JSONL) loadRecent() error {
	rotated, err := s.file.rotatedFiles()
	if err != nil {
		return err
	}
	for _, path := range rotated[max(0, len(rotated)-rotatedFilesToScan):] {
		if err := readLines(path, func(line []byte, complete bool) { s.indexLine(line, complete) }); err != nil {
			return err
		}
	}
	return s.file.open()
}

func readLines(path string, read func(line []byte, complete bool)) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(eachLine(f, read), f.Close())
}

// What lines begin with: the first is one of an event, the other of what was buried.
const (
	eventPrefix     = `{"org_id":"`
	tombstonePrefix = `{"buried":{`
)

// indexLine notes the event of a line that is whole, and answers whether a line may be one of
// ours, of which a crash has left the begin, or nothing but zeros.
func (s *JSONL) indexLine(line []byte, complete bool) (recognised bool) {
	hasPrefix := func(as string) bool {
		n := min(len(line), len(as))
		return string(line[:n]) == as[:n]
	}
	if !hasPrefix(eventPrefix) {
		return hasPrefix(tombstonePrefix) || len(bytes.Trim(line, "\x00")) == 0
	}
	const name = `"event_id":"` // the second member: not searched for in a payload
	if at := bytes.Index(line[:min(len(line), 100)], []byte(name)); complete && at >= 0 {
		if id, err := uuid.ParseBytes(line[at+len(name):][:min(36, len(line)-at-len(name))]); err == nil {
			s.seen.add(id)
		}
	}
	return true
}

// Write appends the events that are new.
func (s *JSONL) Write(_ context.Context, events []evidence.Event) (failed map[int]error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var lines []any
	batch := make(map[uuid.UUID]bool, len(events))
	for _, e := range events {
		if !s.seen.has(e.ID) && !batch[e.ID] {
			batch[e.ID] = true
			lines = append(lines, e)
		}
	}
	if err := s.appendLines(lines); err != nil {
		return nil, err
	}
	for _, e := range events {
		s.seen.add(e.ID)
	}
	return nil, nil
}

// Bury appends a line for each resource.
func (s *JSONL) Bury(_ context.Context, events []evidence.Event) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	type tombstones struct {
		Buried resourceRow `json:"buried"`
	}
	var lines []any
	for _, r := range resourcesOf(events) {
		lines = append(lines, tombstones{r})
	}
	return s.appendLines(lines)
}

func (s *JSONL) appendLines(lines []any) error {
	if len(lines) == 0 {
		return nil
	}
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	for _, l := range lines {
		if err := enc.Encode(l); err != nil {
			return err
		}
	}
	return s.file.appendLines(b.Bytes())
}

// Prune removes files that were put aside and last written to before a time, the first
// one first, until limit events or more went with them; n counts these. What was buried in
// them is written anew. The file at hand stays, and so does the last one put aside: the
// next gets the number behind it.
func (s *JSONL) Prune(ctx context.Context, before time.Time, limit int) (n int, err error) {
	s.pruning.Lock()
	defer s.pruning.Unlock()
	if err := s.Ready(ctx); err != nil {
		return 0, err
	}
	rotated, err := s.file.rotatedFiles()
	if err != nil {
		return 0, err
	}
	for _, path := range rotated[:max(0, len(rotated)-1)] {
		st, err := os.Stat(path)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return n, err
		}
		if n >= limit || !st.ModTime().Before(before) {
			break
		}
		events, err := s.removeRotated(path)
		n += events
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// removeRotated removes a file that was put aside, and answers how many events went. A crash in
// between leaves twice what was buried.
func (s *JSONL) removeRotated(path string) (events int, err error) {
	var tombstones bytes.Buffer
	known := make(map[string]bool)
	if err := readLines(path, func(line []byte, complete bool) {
		switch {
		case bytes.HasPrefix(line, []byte(eventPrefix)):
			events++
		case complete && bytes.HasPrefix(line, []byte(tombstonePrefix)) && !known[string(line)]:
			known[string(line)] = true
			tombstones.Write(line)
		}
	}); err != nil {
		return 0, err
	}
	if tombstones.Len() > 0 {
		s.mu.Lock()
		err = s.file.appendLines(tombstones.Bytes())
		s.mu.Unlock()
		if err != nil {
			return 0, err
		}
	}
	if err := os.Remove(path); err != nil {
		return 0, err
	}
	return events, nil
}

// Ready reports whether the file can be written to.
func (s *JSONL) Ready(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file.ensureCurrent()
}

// Close lets the file go.
func (s *JSONL) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.file.close(), s.lock.Unlock())
}
