// Package clitest has test helpers that several command packages share.
package clitest

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// WantEmptyDir checks that a folder is empty.
func WantEmptyDir(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		t.Errorf("left behind: %s", filepath.Join(dir, e.Name()))
	}
}

// FillVolume appends to the file at path until its volume is completely full.
func FillVolume(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for size := 1 << 20; size > 0; {
		_, err := f.Write(make([]byte, size))
		switch {
		case errors.Is(err, syscall.ENOSPC):
			size /= 2
		case err != nil:
			t.Fatal(err)
		}
	}
}

// NoPlatform clears the platform's variables, in case the tests themselves run on one.
func NoPlatform(t *testing.T) {
	t.Helper()
	for _, name := range []string{"RAILWAY_ENVIRONMENT_NAME", "RAILWAY_SERVICE_NAME", "RAILWAY_VOLUME_MOUNT_PATH", "RAILWAY_PUBLIC_DOMAIN"} {
		t.Setenv(name, "")
	}
}
