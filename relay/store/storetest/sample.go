package storetest

import (
	"testing"
)

// SkipUnlessQuick skips a table's case under -short, unless the case is marked as quick.
func SkipUnlessQuick(t *testing.T, quick bool) {
	t.Helper()
	if testing.Short() && !quick {
		t.Skip("runs only at full size: see make test-full")
	}
}
