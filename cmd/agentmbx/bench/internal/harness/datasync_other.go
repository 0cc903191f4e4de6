//go:build !linux

package harness

import "os"

func datasync(f *os.File) error { return f.Sync() }
