package sink_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func openJSONL(t *testing.T, path string, maxSize int64) *sink.JSONL {
	t.Helper()
	s, err := sink.OpenJSONL(path, maxSize)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func write(t testing.TB, s evidence.Sink, events ...evidence.Event) {
	t.Helper()
	if failed, err := s.Write(t.Context(), events); err != nil || len(failed) > 0 {
		t.Fatalf("got %v, %v; want them written", failed, err)
	}
}

// readJSONL reads the files in dir as docs/integrations/evidence.md describes. again counts the lines
// that repeat an event.
func readJSONL(t *testing.T, dir string) (events []evidence.Event, again int) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	type resource struct {
		Org     uuid.UUID `json:"org_id"`
		Type    string    `json:"resource_type"`
		ID      string    `json:"resource_id"`
		Version int64     `json:"resource_version"`
	}
	tombstones := make(map[resource]int64)
	known := make(map[uuid.UUID]bool)
	var all []evidence.Event
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		sc := bufio.NewScanner(bytes.NewReader(b))
		for sc.Scan() {
			var l struct {
				evidence.Event
				Buried *resource `json:"buried"`
			}
			if err := json.Unmarshal(sc.Bytes(), &l); err != nil {
				t.Fatalf("%s: %q: %v", name, sc.Text(), err)
			}
			if r := l.Buried; r != nil {
				version := r.Version
				r.Version = 0
				tombstones[*r] = max(tombstones[*r], version)
				continue
			}
			if known[l.ID] {
				again++
				continue
			}
			known[l.ID] = true
			all = append(all, l.Event)
		}
	}
	for _, e := range all {
		if e.Fence.Version > tombstones[resource{e.OrgID, e.Fence.Resource, e.Fence.ID, 0}] {
			events = append(events, e)
		}
	}
	return events, again
}

// Repeated events are written once, even across restarts, and each line matches its event.
func TestJSONL(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "evidence.jsonl")
	var want []evidence.Event
	s := openJSONL(t, path, 4000) // about six lines
	for n := range 30 {
		e := event(t, n+1, "s")
		want = append(want, e)
		write(t, s, e, e)
		write(t, s, want[max(0, n-3):]...)
		if n%7 == 6 {
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			s = openJSONL(t, path, 4000)
			write(t, s, want[n-3:]...)
		}
	}
	got, again := readJSONL(t, dir)
	if len(got) != 30 || again != 0 {
		t.Fatalf("got %d events, and %d lines that repeat one; want 30 and none", len(got), again)
	}
	slices.SortFunc(got, func(a, b evidence.Event) int { return int(a.AggregateSeq - b.AggregateSeq) })
	for i := range got {
		if a, b := fmt.Sprintf("%+v", got[i]), fmt.Sprintf("%+v", want[i]); a != b {
			t.Fatalf("got %s; want %s", a, b)
		}
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	if err != nil || len(files) < 5 || filepath.Base(files[0]) != "evidence.000001.jsonl" {
		t.Errorf("got %v, %v; want some files that were put aside, from 000001", files, err)
	}
	for _, f := range files {
		st, err := os.Stat(f)
		if err != nil || st.Size() > 4000 || st.Mode().Perm() != 0o600 {
			t.Errorf("%s: got %d bytes, mode %v, %v; want 4000 at most, for nobody else", f, st.Size(), st.Mode(), err)
		}
	}
}

// Wherever a crash truncates the file, with or without trailing zeros, complete lines
// survive and rewritten events appear once.
func TestJSONLTorn(t *testing.T) {
	one, two := event(t, 1, "s"), event(t, 2, "s")
	path := filepath.Join(t.TempDir(), "whole.jsonl")
	write(t, openJSONL(t, path, sink.JSONLSize), one, two)
	complete, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	first := bytes.IndexByte(complete, '\n') + 1
	dir := t.TempDir()
	torn := filepath.Join(dir, "evidence.jsonl")
	for cut := first - 2; cut <= len(complete); cut += 7 {
		for _, tail := range []string{"", "\x00\x00\x00\x00", "\x00\x00\n"} {
			if err := os.WriteFile(torn, append(slices.Clone(complete[:cut]), tail...), 0o600); err != nil {
				t.Fatal(err)
			}
			s, err := sink.OpenJSONL(torn, sink.JSONLSize)
			if err != nil {
				t.Fatal(err)
			}
			write(t, s, one, two)
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if got, _ := os.ReadFile(torn); !bytes.Equal(got, complete) {
				t.Fatalf("cut at %d, then %q: got\n%s\nwant\n%s", cut, tail, got, complete)
			}
		}
	}
}

// A crash may damage an earlier line and keep a later one. Only the damaged line is
// dropped, and rewritten events appear once.
func TestJSONLTornBetween(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "evidence.jsonl")
	events := []evidence.Event{event(t, 1, "s"), event(t, 2, "s"), event(t, 3, "s"), event(t, 4, "s")}
	s := openJSONL(t, path, sink.JSONLSize)
	write(t, s, events...)
	testkit.NoError(t, s.Close())
	complete, err := os.ReadFile(path)
	testkit.NoError(t, err)
	for from := 0; from < len(complete); from += 97 {
		torn := slices.Clone(complete)
		clear(torn[from:min(from+200, len(torn))])
		testkit.NoError(t, os.WriteFile(path, torn, 0o600))
		s := openJSONL(t, path, sink.JSONLSize)
		kept, _ := readJSONL(t, dir) // fails on a malformed line
		if len(kept) < 2 {
			t.Errorf("200 zeros at %d: got %d events; want those that are whole", from, len(kept))
		}
		write(t, s, events...)
		if got, again := readJSONL(t, dir); len(got) != 4 || again != 0 {
			t.Errorf("200 zeros at %d: got %d events, and %d lines that repeat one; want 4 and none", from, len(got), again)
		}
		testkit.NoError(t, s.Close())
	}
}

// Another program's file is rejected and left unchanged, both at start-up and when it
// replaces the sink's file.
func TestJSONLForeign(t *testing.T) {
	for name, text := range map[string]string{
		"text":                "2026 something of somebody else\nmore of it\n",
		"text without an end": "2026 something",
		"lines of JSON":       `{"level":"info","event_id":"0f9f6d3c-7a5e-4c1b-9b0a-000000000001"}` + "\n",
		"JSON":                "{\n  \"org_id\": 7\n}\n",
		"no text":             "\x00\x01\x00\x00\x00\x0f",
	} {
		t.Run(name, func(t *testing.T) {
			dir, err := filepath.EvalSymlinks(t.TempDir())
			testkit.NoError(t, err)
			path := filepath.Join(dir, "app.log")
			testkit.NoError(t, os.WriteFile(path, []byte(text), 0o600))
			want := path + " is another program's file: choose another path"
			if _, err := sink.OpenJSONL(path, sink.JSONLSize); err == nil || err.Error() != want {
				t.Errorf("got %v; want %s", err, want)
			}
			sinkPath := filepath.Join(dir, "evidence.jsonl")
			s := openJSONL(t, sinkPath, sink.JSONLSize)
			testkit.NoError(t, os.Rename(path, sinkPath))
			if _, err := s.Write(t.Context(), []evidence.Event{event(t, 1, "s")}); err == nil {
				t.Error("it was written to; want an error")
			}
			if got, err := os.ReadFile(sinkPath); err != nil || string(got) != text {
				t.Errorf("got %q, %v; want it as it was", got, err)
			}
			testkit.NoError(t, os.Remove(sinkPath))
			write(t, s, event(t, 1, "s"))
			if events, _ := readJSONL(t, dir); len(events) != 1 {
				t.Errorf("got %d events once it was gone; want 1", len(events))
			}
		})
	}
}

// The sink recovers after it has once failed to create a new file.
func TestJSONLRecoversFromFailedOpen(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "evidence.jsonl")
	s := openJSONL(t, path, sink.JSONLSize)
	write(t, s, event(t, 1, "s"))
	var usual syscall.Rlimit
	testkit.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &usual))
	for more := range 3 { // spare descriptors; the sink needs two, for the file and its folder
		testkit.NoError(t, os.Rename(path, filepath.Join(dir, fmt.Sprint("moved-", more, ".jsonl"))))
		next, err := os.Open(os.DevNull)
		testkit.NoError(t, err)
		limit := syscall.Rlimit{Cur: uint64(next.Fd()) + uint64(more), Max: usual.Max}
		testkit.NoError(t, next.Close())
		testkit.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))
		_, err = s.Write(t.Context(), []evidence.Event{event(t, 2+more, "s")})
		testkit.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &usual))
		if more < 2 && !errors.Is(err, syscall.EMFILE) {
			t.Errorf("with %d files more: got %v; want %v", more, err, syscall.EMFILE)
		}
		write(t, s, event(t, 2+more, "s"))
	}
	if events, again := readJSONL(t, dir); len(events) != 4 || again != 0 {
		t.Errorf("got %d events, and %d lines that repeat one; want 4 and none", len(events), again)
	}
}

// Prune removes whole rotated files except the newest. It preserves their tombstones, and
// no file number is reused.
func TestJSONLPrune(t *testing.T) {
	ctx := t.Context()
	dir := t.TempDir()
	s := openJSONL(t, filepath.Join(dir, "evidence.jsonl"), 2000) // about three lines
	testkit.NoError(t, s.Bury(ctx, []evidence.Event{event(t, 1, "gone")}))
	for n := range 20 {
		write(t, s, event(t, n+1, "s"))
	}
	files := func() (names []string) {
		t.Helper()
		paths, err := filepath.Glob(filepath.Join(dir, "*.0*.jsonl"))
		testkit.NoError(t, err)
		for _, p := range paths {
			names = append(names, filepath.Base(p))
		}
		return names
	}
	all := files()
	now := time.Now()
	for i, name := range all { // one file a day, ending today
		at := now.AddDate(0, 0, i-len(all)+1)
		testkit.NoError(t, os.Chtimes(filepath.Join(dir, name), at, at))
	}
	before := now.AddDate(0, 0, -2).Add(-time.Hour)
	if n, err := s.Prune(ctx, before, 1); err != nil || n < 1 || !slices.Equal(files(), all[1:]) {
		t.Errorf("got %d, %v, and %v left of %v; want the first one gone", n, err, files(), all)
	}
	had, _ := readJSONL(t, dir)
	n, err := s.Prune(ctx, before, 1000)
	has, _ := readJSONL(t, dir)
	if left := files(); err != nil || n != len(had)-len(has) || !slices.Equal(left[:3], all[len(all)-3:]) {
		t.Errorf("got %d, %v, and %v left of %v; want %d, and those of three days", n, err, left, all, len(had)-len(has))
	}
	if n, err := s.Prune(ctx, before, 1000); n != 0 || err != nil {
		t.Errorf("got %d, %v when nothing is old; want none", n, err)
	}
	left := files()
	if _, err := s.Prune(ctx, now.Add(time.Hour), 1000); err != nil || len(files()) == 0 || files()[0] < left[len(left)-1] {
		t.Errorf("got %v, and %v left of %v; want the last one", err, files(), left)
	}
	write(t, s, event(t, 2, "gone"))
	if events, _ := readJSONL(t, dir); slices.ContainsFunc(events, func(e evidence.Event) bool { return e.Fence.ID == "gone" }) {
		t.Error("an event of a session that was deleted is shown again")
	}
	testkit.NoError(t, s.Close())
	if _, err := s.Prune(ctx, now.Add(time.Hour), 1000); !errors.Is(err, os.ErrClosed) {
		t.Errorf("got %v from a closed sink; want %v", err, os.ErrClosed)
	}
}

func TestJSONLTombstones(t *testing.T) {
	dir := t.TempDir()
	testBury(t, openJSONL(t, filepath.Join(dir, "evidence.jsonl"), 1000), func() string {
		events, _ := readJSONL(t, dir)
		return shown(events)
	})
}

// shown formats events as testBury expects.
func shown(events []evidence.Event) string {
	var lines []string
	for _, e := range events {
		lines = append(lines, fmt.Sprintf("%s\t%d\t%d", e.Fence.ID, e.Fence.Version, e.AggregateSeq))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// If another program truncates or appends to the file, the sink neither writes after a gap
// of zeros nor overwrites the new lines.
func TestJSONLChanged(t *testing.T) {
	cut := func(left func(size int64) int64) func(t *testing.T, path string) {
		return func(t *testing.T, path string) {
			st, err := os.Stat(path)
			testkit.NoError(t, err)
			testkit.NoError(t, os.Truncate(path, left(st.Size())))
		}
	}
	more := func(text string) func(t *testing.T, path string) {
		return func(t *testing.T, path string) {
			f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
			testkit.NoError(t, err)
			_, err = f.WriteString(text)
			testkit.NoError(t, errors.Join(err, f.Close()))
		}
	}
	line, err := json.Marshal(event(t, 9, "s"))
	testkit.NoError(t, err)
	for name, tt := range map[string]struct {
		change func(t *testing.T, path string)
		want   string // the events in the file after two more are written
	}{
		"emptied":                   {cut(func(int64) int64 { return 0 }), "34"},
		"cut in a line":             {cut(func(size int64) int64 { return size - 10 }), "134"},
		"cut behind a line":         {cut(func(size int64) int64 { return size / 2 }), "134"},
		"with a line more":          {more(string(line) + "\n"), "12934"},
		"with the begin of a line":  {more(string(line[:50])), "1234"},
		"with zeros, as after them": {more("\x00\x00\x00"), "1234"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "evidence.jsonl")
			s := openJSONL(t, path, sink.JSONLSize)
			write(t, s, event(t, 1, "s"), event(t, 2, "s"))
			tt.change(t, path)
			check := func(when string) {
				t.Helper()
				events, again := readJSONL(t, dir) // fails on a malformed line
				got := ""
				for _, e := range events {
					got += fmt.Sprint(e.AggregateSeq)
				}
				if got != tt.want || again != 0 {
					t.Errorf("%s: got the events %s, and %d lines that repeat one; want %s and none", when, got, again, tt.want)
				}
			}
			write(t, s, event(t, 3, "s"))
			write(t, s, event(t, 4, "s"))
			check("at once")
			testkit.NoError(t, s.Close())
			openJSONL(t, path, sink.JSONLSize)
			check("after a restart")
		})
	}
}

// The lock covers the file under every path that leads to it.
func TestJSONLLinks(t *testing.T) {
	for _, onDisk := range []bool{true, false} {
		t.Run(fmt.Sprint("the file is there: ", onDisk), func(t *testing.T) {
			dir := t.TempDir()
			volume := filepath.Join(dir, "volume")
			real := filepath.Join(volume, "real.jsonl")
			testkit.NoError(t, os.Mkdir(volume, 0o700))
			if onDisk {
				openJSONL(t, real, 1000).Close()
			}
			link := filepath.Join(dir, "link.jsonl")
			testkit.NoError(t, os.Symlink(filepath.Join("volume", "real.jsonl"), link))
			testkit.NoError(t, os.Symlink("volume", filepath.Join(dir, "folder")))
			names := []string{link, real, filepath.Join(dir, "folder", "real.jsonl")}
			for i, name := range names {
				s := openJSONL(t, name, 1000) // about two lines
				for _, other := range names {
					if _, err := sink.OpenJSONL(other, 1000); !errors.Is(err, sink.ErrInUse) {
						t.Errorf("%s while %s is written to: got %v; want %v", other, name, err, sink.ErrInUse)
					}
				}
				for n := range 5 {
					write(t, s, event(t, i*5+n+1, "s"))
				}
				testkit.NoError(t, s.Close())
			}
			if events, again := readJSONL(t, volume); len(events) != 15 || again != 0 {
				t.Errorf("got %d events, and %d lines that repeat one; want all 15 beside the file, and none", len(events), again)
			}
			if to, err := os.Readlink(link); err != nil {
				t.Errorf("got %s, %v; want the link as it was", to, err)
			}
		})
	}
}

// Only one sink can open a file, and a file that was moved or removed is recreated.
func TestJSONLFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "evidence.jsonl")
	s := openJSONL(t, path, sink.JSONLSize)
	if _, err := sink.OpenJSONL(path, sink.JSONLSize); !errors.Is(err, sink.ErrInUse) {
		t.Errorf("got %v; want %v", err, sink.ErrInUse)
	}
	write(t, s, event(t, 1, "s"))
	if err := os.Rename(path, filepath.Join(dir, "moved.jsonl")); err != nil {
		t.Fatal(err)
	}
	write(t, s, event(t, 1, "s"), event(t, 2, "s"))
	if events, again := readJSONL(t, dir); len(events) != 2 || again != 0 {
		t.Errorf("got %d events, and %d lines that repeat one; want one in each file", len(events), again)
	}
	if err := s.Ready(t.Context()); err != nil {
		t.Error(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Write(t.Context(), []evidence.Event{event(t, 3, "s")}); !errors.Is(err, os.ErrClosed) || s.Ready(t.Context()) == nil {
		t.Errorf("got %v from a closed sink; want %v", err, os.ErrClosed)
	}
	if _, err := sink.OpenJSONL(filepath.Join(dir, "missing", "evidence.jsonl"), sink.JSONLSize); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v; want that the folder is missing", err)
	}
}
