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
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	// JSONLSize is the default size at which a file is rotated.
	JSONLSize = 64 << 20
	// JSONLRemember is the number of recent event IDs that are kept to detect duplicates.
	JSONLRemember = 1 << 18
	// rotatedFilesToScan is the number of rotated files that are read for recent IDs at
	// start-up, besides the current file.
	rotatedFilesToScan = 4
)

// JSONL is a sink that appends each evidence.Event to a file as one line of JSON. When a
// write returns nil, its lines are on disk.
//
// It skips a repeated event that is among the last JSONLRemember. After a restart it knows
// only the events in the current file and the last four rotated files. An older event is
// written again, for example after a late recovery or a replay, so readers must deduplicate
// by event_id.
//
// A line {"buried": …} is a tombstone. Readers must drop the events of that resource up
// to that version, wherever they are in the files.
//
// It is safe for concurrent use. Only one process at a time can open the file.
type JSONL struct {
	lock    *flock.Flock
	pruning sync.Mutex // held while old files are removed

	mu   sync.Mutex
	file lineFile
	seen recentIDs
}

var (
	_ evidence.Sink   = (*JSONL)(nil)
	_ evidence.Pruner = (*JSONL)(nil)
)

// ErrInUse is returned when another process has the file open as a sink.
var ErrInUse = errors.New("another process is writing to this file: stop it or choose another path")

// OpenJSONL opens the file at path, creating the file but not its folder. Before the file
// would exceed maxSize bytes, it is rotated to NAME.000001.jsonl and so on. Another
// program's file is rejected. If path is a symbolic link, its target is used.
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

// resolveLinks returns the file's real path, so that all writers lock the same name. It
// creates a missing file first, because a dangling link cannot be resolved.
func resolveLinks(path string) (string, error) {
	f, err := safefile.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	if err := f.Close(); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// loadRecent reads the recent event IDs from the last rotated files and opens the current file.
func (j *JSONL) loadRecent() error {
	rotated, err := j.file.rotatedFiles()
	if err != nil {
		return err
	}
	for _, path := range rotated[max(0, len(rotated)-rotatedFilesToScan):] {
		if err := readLines(path, func(line []byte, complete bool) { j.indexLine(line, complete) }); err != nil {
			return err
		}
	}
	return j.file.open()
}

func readLines(path string, read func(line []byte, complete bool)) error {
	f, err := safefile.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(eachLine(f, read), f.Close())
}

// The prefixes of an event line and of a tombstone line.
const (
	eventPrefix     = `{"org_id":"`
	tombstonePrefix = `{"buried":{`
)

// indexLine remembers the event ID of a complete line. It reports whether this sink may
// have written the line, allowing for one that a crash truncated or filled with zeros.
func (j *JSONL) indexLine(line []byte, complete bool) (recognised bool) {
	hasPrefix := func(as string) bool {
		n := min(len(line), len(as))
		return string(line[:n]) == as[:n]
	}
	if !hasPrefix(eventPrefix) {
		return hasPrefix(tombstonePrefix) || len(bytes.Trim(line, "\x00")) == 0
	}
	const name = `"event_id":"` // the second member, so the payload need not be searched
	if at := bytes.Index(line[:min(len(line), 100)], []byte(name)); complete && at >= 0 {
		if id, err := uuid.ParseBytes(line[at+len(name):][:min(36, len(line)-at-len(name))]); err == nil {
			j.seen.add(id)
		}
	}
	return true
}

// Write appends the events that are new.
func (j *JSONL) Write(_ context.Context, events []evidence.Event) (failed map[int]error, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	var lines []any
	batch := make(map[uuid.UUID]bool, len(events))
	for _, e := range events {
		if !j.seen.has(e.ID) && !batch[e.ID] {
			batch[e.ID] = true
			lines = append(lines, e)
		}
	}
	if err := j.appendLines(lines); err != nil {
		return nil, err
	}
	for _, e := range events {
		j.seen.add(e.ID)
	}
	return nil, nil
}

// Bury appends a tombstone line for each resource.
func (j *JSONL) Bury(_ context.Context, events []evidence.Event) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	type tombstones struct {
		Buried resourceRow `json:"buried"`
	}
	var lines []any
	for _, r := range resourcesOf(events) {
		lines = append(lines, tombstones{r})
	}
	return j.appendLines(lines)
}

func (j *JSONL) appendLines(lines []any) error {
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
	return j.file.appendLines(b.Bytes())
}

// Prune removes rotated files that were last written before a time, oldest first, until it
// has removed at least limit events. It returns their number. Tombstones in those files are
// copied to the current file. The newest rotated file is always kept, because it determines
// the next file number.
func (j *JSONL) Prune(ctx context.Context, before time.Time, limit int) (n int, err error) {
	j.pruning.Lock()
	defer j.pruning.Unlock()
	if err := j.Ready(ctx); err != nil {
		return 0, err
	}
	rotated, err := j.file.rotatedFiles()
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
		events, err := j.removeRotated(path)
		n += events
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// removeRotated copies a rotated file's tombstones to the current file, removes the file
// and returns its number of events. A crash in between only duplicates tombstones.
func (j *JSONL) removeRotated(path string) (events int, err error) {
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
		j.mu.Lock()
		err = j.file.appendLines(tombstones.Bytes())
		j.mu.Unlock()
		if err != nil {
			return 0, err
		}
	}
	if err := os.Remove(path); err != nil {
		return 0, err
	}
	return events, nil
}

// Ready checks that the file can be written.
func (j *JSONL) Ready(context.Context) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.file.ensureCurrent()
}

// Close closes the file and releases its lock.
func (j *JSONL) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return errors.Join(j.file.close(), j.lock.Unlock())
}
