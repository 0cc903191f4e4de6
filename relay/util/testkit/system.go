package testkit

import (
	"runtime"
	"testing"
)

// RequireLinux skips the test on other systems. why completes the sentence
// "requires Linux, because".
func RequireLinux(t testing.TB, why string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("requires Linux, because " + why)
	}
}
