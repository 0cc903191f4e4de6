package safefile_test

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/safefile"
)

// Like some network file systems, procfs does not support fsync.
func TestSyncWithoutSupport(t *testing.T) {
	if err := safefile.Sync("/proc"); err != nil {
		t.Errorf("a directory: got %v; want no error", err)
	}
	if err := safefile.Sync("/proc/version"); err == nil {
		t.Error("a file: got no error; want one")
	}
}
