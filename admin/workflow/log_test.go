package workflow

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newLog returns a relay whose log has an entry for each letter. The letter is the entry's kind
// and sets its time, so an entry differs between two such logs only in its ID.
func newLog(t *testing.T, letters string) *admintest.Rig {
	r := newPrivateRig(t)
	r.Update(func(tx store.Tx) error {
		for _, letter := range letters {
			if err := tx.AppendLog(admintest.Start.Add(time.Duration(letter)*time.Second), string(letter), []byte("{}")); err != nil {
				return err
			}
		}
		return nil
	})
	return r
}

func TestLogSince(t *testing.T) {
	t.Parallel()
	last := testkit.Must(newLog(t, "bcd").Log(t.Context(), admin.LogFilter{Limit: 1}))[0]
	for _, tt := range []struct {
		name, log string
		filter    admin.LogFilter
		want      string
	}{
		{"nothing new", "bcd", admin.LogFilter{}, ""},
		{"new entries", "bcdef", admin.LogFilter{}, "fe"},
		{"a new entry after the clock was set back", "bcda", admin.LogFilter{}, "a"},
		{"renumbered upwards", "abcdef", admin.LogFilter{}, "fe"},
		{"renumbered downwards", "def", admin.LogFilter{}, "fe"},
		{"renumbered, and shorter than it was", "be", admin.LogFilter{}, "e"},
		{"renumbered, with nothing new", "abcd", admin.LogFilter{}, ""},
		{"renumbered, of one kind", "abcdef", admin.LogFilter{Op: "e"}, "e"},
		{"renumbered, after the end of the filter", "abcdef", admin.LogFilter{Until: last.At}, ""},
	} {
		entries, err := LogSince(t.Context(), newLog(t, tt.log).Local, tt.filter, last)
		testkit.Succeeds(t, tt.name, err)
		var got strings.Builder
		for _, entry := range entries {
			got.WriteString(entry.Op)
		}
		testkit.Equal(t, tt.name, got.String(), tt.want)
	}
}
