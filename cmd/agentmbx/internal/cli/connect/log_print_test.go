package connect

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// longLog is an admin service whose log holds entries, newest first.
type longLog struct {
	admin.API
	entries []admin.LogEntry
}

func (l longLog) Log(_ context.Context, f admin.LogFilter) (list []admin.LogEntry, _ error) {
	size := 0
	for _, e := range l.entries {
		tooNew := f.Before != 0 && e.ID >= f.Before
		otherOp := f.Op != "" && e.Op != f.Op
		if tooNew || otherOp {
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
	for _, tt := range []struct {
		op      string
		listing cmdutil.Listing
		entries int
	}{
		{"", cmdutil.Listing{Bare: true, Limit: admin.MaxLog}, 100},
		{"", cmdutil.Listing{Bare: true, Limit: admin.MaxLog, JSON: true}, 100},
		{"", cmdutil.Listing{Bare: true, Limit: 57, JSON: true}, 57},
		{"none", cmdutil.Listing{Bare: true, Limit: 50, JSON: true}, 0},
		{"", cmdutil.Listing{All: true, JSON: true}, 100},
		{"", cmdutil.Listing{All: true, JSONLines: true}, 100},
		{"", cmdutil.Listing{Limit: 57}, 57},
	} {
		var out chunkWriter
		if err := printLog(t.Context(), cmdutil.Streams{Out: &out, Err: io.Discard}, l, admin.LogFilter{Op: tt.op}, &tt.listing); err != nil {
			t.Errorf("%+v: %v", tt, err)
		}
		entry := " x=" + strings.Repeat("x", 238) + "…\n"
		if tt.listing.JSON || tt.listing.JSONLines {
			entry = strings.Repeat("x", 111_000)
		}
		if n := strings.Count(out.String(), entry); n != tt.entries {
			t.Errorf("%+v: got %d entries", tt, n)
		}
		if out.largest > 2*admin.MaxLogBytes {
			t.Errorf("%+v: got %d bytes printed at once; want at most one API response", tt, out.largest)
		}
		if tt.listing.Bare && tt.listing.JSON {
			var got []admin.LogEntry
			if err := json.Unmarshal(out.Bytes(), &got); err != nil || len(got) != tt.entries {
				t.Errorf("%+v: got an array of %d entries, %v", tt, len(got), err)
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
		err := printLog(t.Context(), cmdutil.Streams{Out: io.Discard, Err: &stderr}, l, admin.LogFilter{}, &cmdutil.Listing{Limit: limit, Cursor: "before"})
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
	for asJSON, want := range map[bool]string{false: "id=?2J all is well?", true: `"\u009b2J all is well\u202e"`} {
		var out bytes.Buffer
		if err := printLog(t.Context(), cmdutil.Streams{Out: &out, Err: io.Discard}, l, admin.LogFilter{}, &cmdutil.Listing{Limit: 9, JSON: asJSON}); err != nil {
			t.Fatal(err)
		}
		if err := printLogEntry(&out, l.entries[0], asJSON); err != nil {
			t.Fatal(err)
		}
		if strings.Count(out.String(), want) != 2 || display.Lines(out.String()) != out.String() {
			t.Errorf("json %v: got %q; want %s in it, and no control characters", asJSON, out.String(), want)
		}
	}
}
