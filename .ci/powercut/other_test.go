//go:build !linux

package powercut

import (
	"os"
	"testing"
)

func TestNeedsLinux(t *testing.T) {
	const reason = "the power-cut tests need FUSE on Linux"
	if os.Getenv("MBX_TEST_FUSE") == "required" {
		t.Fatal(reason)
	}
	t.Skip(reason)
}
