package storetest

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// RaceDetector reports whether the race detector is on. It makes a pure Go database ten
// times slower, so long tests use fewer iterations.
const RaceDetector = testkit.RaceDetector

// SkipUnlessQuick skips a table's case under -short, unless the case is marked as quick.
func SkipUnlessQuick(t *testing.T, quick bool) {
	t.Helper()
	if testing.Short() && !quick {
		t.Skip("runs only at full size: see make test-full")
	}
}
