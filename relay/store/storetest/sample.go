package storetest

import (
	"hash/crc32"
	"testing"
)

// SkipUnlessQuick skips a table's case under -short, unless the case is marked as quick.
func SkipUnlessQuick(t *testing.T, quick bool) {
	t.Helper()
	if testing.Short() && !quick {
		t.Skip("runs only at full size: see make test-full")
	}
}

// InSample reports whether the test's name selects it, as about a quarter of names do.
// Renaming a test changes the result, so prefer [SkipUnlessQuick].
func InSample(t *testing.T) bool { return crc32.ChecksumIEEE([]byte(t.Name()))%4 == 0 }

// SampleIfShort skips the test under -short, unless [InSample] selects it.
// Prefer [SkipUnlessQuick].
func SampleIfShort(t *testing.T) {
	t.Helper()
	SkipUnlessQuick(t, InSample(t))
}
