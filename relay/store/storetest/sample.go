package storetest

import (
	"hash/crc32"
	"testing"
)

// InSample is true for about a quarter of a table's cases, always the same ones.
func InSample(t *testing.T) bool { return crc32.ChecksumIEEE([]byte(t.Name()))%4 == 0 }

// SampleIfShort skips most cases of a large table under -short.
func SampleIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() && !InSample(t) {
		t.Skip("not in the sample: see make test-full")
	}
}
