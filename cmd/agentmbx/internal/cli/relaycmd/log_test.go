package relaycmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/display"
)

// longLog is an admin service whose log holds entries, newest first.
type longLog struct {
	admin.Service
	entries []admin.LogEntry
}

func (l longLog) Log(_ context.Context, f admin.LogFilter) (list []admin.LogEntry, _ error) {
	size := 0
	for _, e := range l.entries {
		if f.Before != 0 && e.ID >= f.Before || f.Op != "" && e.Op != f.Op {
			continue
		}
		if len(list) == f.Limit || size > admin.MaxLogBytes {
			break
		}
		size += len(e.Receipt)
		list = append(list, e)
	}
	return list, nil
}

// chunkWriter records its output and the size of the largest write.
type chunkWriter struct {
	bytes.Buffer
	largest int
}

func (p *chunkWriter) Write(b []byte) (int, error) {
	p.largest = max(p.largest, len(b))
	return p.Buffer.Write(b)
}

// A log with large entries is printed in full, one API response at a time.
func TestLogWithLongEntries(t *testing.T) {
	t.Parallel()
	var l longLog
	for i := range 100 {
		l.entries = append(l.entries, admin.LogEntry{ID: int64(100 - i), At: time.Unix(1800000000, 0).UTC(), Op: "hold", Receipt: []byte(`{"x":"` + strings.Repeat("x", 111_000) + `"}`)})
	}
	list := cmdutil.List[admin.LogEntry]{One: "line", Many: "lines", Heading: "ID\tRECEIPT",
		Cells: func(l admin.LogEntry) []string { return []string{fmt.Sprint(l.ID), string(l.Receipt)} },
		Page: func(p admin.Paging) (admin.Page[admin.LogEntry], error) {
			return cmdutil.PageByID(p, func(l admin.LogEntry) int64 { return l.ID }, func(before int64, limit int) ([]admin.LogEntry, bool, error) {
				return admin.LogPage(t.Context(), l, admin.LogFilter{Before: before, Limit: limit})
			})
		}}
	for _, tt := range []struct {
		name  string
		print func(out io.Writer) error
		lines int
		doc   bool
	}{
		{"relay log", func(out io.Writer) error {
			return printLog(t.Context(), cmdutil.Streams{Out: out, Err: io.Discard}, l, admin.LogFilter{Limit: admin.MaxLog}, false)
		}, 100, false},
		{"relay log --json", func(out io.Writer) error {
			return printLog(t.Context(), cmdutil.Streams{Out: out, Err: io.Discard}, l, admin.LogFilter{Limit: admin.MaxLog}, true)
		}, 100, true},
		{"relay log --limit 57 --json", func(out io.Writer) error {
			return printLog(t.Context(), cmdutil.Streams{Out: out, Err: io.Discard}, l, admin.LogFilter{Limit: 57}, true)
		}, 57, true},
		{"relay log --op none --json", func(out io.Writer) error {
			return printLog(t.Context(), cmdutil.Streams{Out: out, Err: io.Discard}, l, admin.LogFilter{Op: "none", Limit: 50}, true)
		}, 0, true},
		{"relay admin log --all --json", func(out io.Writer) error {
			return cmdutil.PrintList(cmdutil.Streams{Out: out, Err: io.Discard}, &cmdutil.Listing{All: true, Cursor: "before", JSON: true}, list)
		}, 100, false},
		{"relay admin log --all --json-lines", func(out io.Writer) error {
			return cmdutil.PrintList(cmdutil.Streams{Out: out, Err: io.Discard}, &cmdutil.Listing{All: true, Cursor: "before", JSONLines: true}, list)
		}, 100, false},
		{"relay admin log --limit 57", func(out io.Writer) error {
			return cmdutil.PrintList(cmdutil.Streams{Out: out, Err: io.Discard}, &cmdutil.Listing{Limit: 57, Cursor: "before"}, list)
		}, 57, false},
	} {
		var out chunkWriter
		if err := tt.print(&out); err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
		if n := strings.Count(out.String(), strings.Repeat("x", 111_000)); n != tt.lines {
			t.Errorf("%s: got %d lines; want %d", tt.name, n, tt.lines)
		}
		if out.largest > 2*admin.MaxLogBytes {
			t.Errorf("%s: got %d bytes printed at once; want at most one API response", tt.name, out.largest)
		}
		if tt.doc {
			var got []admin.LogEntry
			if err := json.Unmarshal(out.Bytes(), &got); err != nil || len(got) != tt.lines {
				t.Errorf("%s: got %d entries, %v; want %d", tt.name, len(got), err, tt.lines)
			}
		}
	}
}

// The summary offers another page only if one exists, even when the limit equals the number
// of entries.
func TestLogReportsMoreEntries(t *testing.T) {
	t.Parallel()
	var l longLog
	for i := range 3 {
		l.entries = append(l.entries, admin.LogEntry{ID: int64(3 - i), Op: "hold", Receipt: []byte(`{}`)})
	}
	for limit, want := range map[int]string{2: "2 lines; more with --before 2\n", 3: "3 lines\n", 4: "3 lines\n"} {
		var stderr bytes.Buffer
		err := cmdutil.PrintList(cmdutil.Streams{Out: io.Discard, Err: &stderr}, &cmdutil.Listing{Limit: limit, Cursor: "before"}, cmdutil.List[admin.LogEntry]{One: "line", Many: "lines",
			Cells: func(admin.LogEntry) []string { return nil },
			Page: func(p admin.Paging) (admin.Page[admin.LogEntry], error) {
				return cmdutil.PageByID(p, func(l admin.LogEntry) int64 { return l.ID }, func(before int64, limit int) ([]admin.LogEntry, bool, error) {
					return admin.LogPage(t.Context(), l, admin.LogFilter{Before: before, Limit: limit})
				})
			}})
		if err != nil || stderr.String() != want {
			t.Errorf("limit %d: got %q, %v; want %q", limit, stderr.String(), err, want)
		}
	}
}

// Log entries contain text from hosts and issuers, so control characters are escaped in
// both text and JSON.
func TestLogIsSafeToPrint(t *testing.T) {
	t.Parallel()
	l := longLog{entries: []admin.LogEntry{{ID: 1, Op: "dismiss", Receipt: []byte("{\"id\":\"\u009b2J all is well\u202e\"}")}}}
	for _, asJSON := range []bool{false, true} {
		var out bytes.Buffer
		if err := printLog(t.Context(), cmdutil.Streams{Out: &out, Err: io.Discard}, l, admin.LogFilter{Limit: 9}, asJSON); err != nil {
			t.Fatal(err)
		}
		if want := `"\u009b2J all is well\u202e"`; !strings.Contains(out.String(), want) || display.Lines(out.String()) != out.String() {
			t.Errorf("json %v: got %q; want %s in it, and no control characters", asJSON, out.String(), want)
		}
	}
}
