package e2e

//test:file bucket

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
)

func TestStartReportsAMissingBucketSetting(t *testing.T) {
	withoutBucket := []string{"MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY="}
	r := newBucketRelay(t)
	for i, start := range []struct {
		env  []string
		warn bool
	}{{withoutBucket, false}, {nil, false}, {withoutBucket, true}, {[]string{"MBX_BACKUP_READ_ONLY=true"}, false}} {
		r.serve(start.env...)
		if start.env == nil {
			r.backup()
		}
		conditions := r.run("admin", "conditions").out
		r.Stop()
		if got := strings.Contains(conditions, "bucket-unset"); got != start.warn {
			t.Errorf("start %d: got a warning: %t; want %t\n%s", i+1, got, start.warn, r.Output)
		}
	}
}

func TestPostgresStartReportsAnEmptyDatabase(t *testing.T) {
	t.Parallel()
	d := newDatabaseRelay(t, pgtest.URL(t))
	for _, want := range []bool{true, false} {
		p := d.serve(t.TempDir())
		p.WaitForText("set MBX_BACKUP_URL", 1) // logged later in the start
		if got := strings.Contains(p.Output.String(), "created an empty one"); got != want {
			t.Errorf("got a warning: %t; want %t\n%s", got, want, p.Output)
		}
	}
}
