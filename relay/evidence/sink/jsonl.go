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
	// jsonlLearn is from how many of the files that were put aside they are learned at a
	// start, on top of the one at hand.
	jsonlLearn = 4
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
	seen recent
}

var _ evidence.Sink = (*JSONL)(nil)

// ErrInUse is returned when another process has the file open as a sink.
var ErrInUse = errors.New("another process is writing to this file: stop it or choose another path")

// OpenJSONL opens the file at path, or makes it; its folder has to be there. One that
// would grow beyond most bytes is put aside, as NAME.000001.jsonl and on. Another
// program's file is refused. Where path is a link, all of this is about the file that it
// leads to.
func OpenJSONL(path string, most int64) (*JSONL, error) {
	path, err := withoutLinks(path)
	if err != nil {
		return nil, err
	}
	s := &JSONL{lock: flock.New(path+".lock", flock.SetPermissions(0o600)), file: lineFile{path: path, most: most}, seen: newRecent(JSONLRemember)}
	s.file.read = s.learn
	switch held, err := s.lock.TryLock(); {
	case err != nil:
		return nil, err
	case !held:
		return nil, fmt.Errorf("%s: %w", path, ErrInUse)
	}
	if err := s.begin(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// withoutLinks is the one path of a file that all who write to it lock, whatever name they
// know it by. A file that is missing is made: only then a link to it leads somewhere.
func withoutLinks(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	if err := f.Close(); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// begin learns which events came last. They may have been put aside.
func (s *JSONL) begin() error {
	aside, err := s.file.aside()
	if err != nil {
		return err
	}
	for _, path := range aside[max(0, len(aside)-jsonlLearn):] {
		if err := readLines(path, func(line []byte, whole bool) { s.learn(line, whole) }); err != nil {
			return err
		}
	}
	return s.file.open()
}

func readLines(path string, read func(line []byte, whole bool)) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(eachLine(f, read), f.Close())
}

// What lines begin with: the first is one of an event, the other of what was buried.
const (
	eventBegins  = `{"org_id":"`
	buriedBegins = `{"buried":{`
)

// learn notes the event of a line that is whole, and answers whether a line may be one of
// ours, of which a crash has left the begin, or nothing but zeros.
func (s *JSONL) learn(line []byte, whole bool) (ours bool) {
	begins := func(as string) bool {
		n := min(len(line), len(as))
		return string(line[:n]) == as[:n]
	}
	if !begins(eventBegins) {
		return begins(buriedBegins) || len(bytes.Trim(line, "\x00")) == 0
	}
	const name = `"event_id":"` // the second member: not searched for in a payload
	if at := bytes.Index(line[:min(len(line), 100)], []byte(name)); whole && at >= 0 {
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
	if err := s.append(lines); err != nil {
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
	type buried struct {
		Buried resourceRow `json:"buried"`
	}
	var lines []any
	for _, r := range resourcesOf(events) {
		lines = append(lines, buried{r})
	}
	return s.append(lines)
}

func (s *JSONL) append(lines []any) error {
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
	return s.file.append(b.Bytes())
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
	aside, err := s.file.aside()
	if err != nil {
		return 0, err
	}
	for _, path := range aside[:max(0, len(aside)-1)] {
		st, err := os.Stat(path)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return n, err
		}
		if n >= limit || !st.ModTime().Before(before) {
			break
		}
		events, err := s.remove(path)
		n += events
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// remove removes a file that was put aside, and answers how many events went. A crash in
// between leaves twice what was buried.
func (s *JSONL) remove(path string) (events int, err error) {
	var buried bytes.Buffer
	known := make(map[string]bool)
	if err := readLines(path, func(line []byte, whole bool) {
		switch {
		case bytes.HasPrefix(line, []byte(eventBegins)):
			events++
		case whole && bytes.HasPrefix(line, []byte(buriedBegins)) && !known[string(line)]:
			known[string(line)] = true
			buried.Write(line)
		}
	}); err != nil {
		return 0, err
	}
	if buried.Len() > 0 {
		s.mu.Lock()
		err = s.file.append(buried.Bytes())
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
	return s.file.settle()
}

// Close lets the file go.
func (s *JSONL) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.file.close(), s.lock.Unlock())
}
