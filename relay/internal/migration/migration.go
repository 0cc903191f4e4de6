// Package migration loads numbered schema scripts, and reports how to undo them.
package migration

import (
	"fmt"
	"io/fs"
	"log/slog"
	"os"
)

// Log returns log or, if that is nil, a logger for standard error. A migration cannot be
// undone by the previous release, so it is never silent.
func Log(log *slog.Logger) *slog.Logger {
	if log == nil {
		return slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	return log
}

// Load returns the scripts schema/001_*, schema/002_* and so on. Script n leads to version n.
func Load(files fs.FS) (steps []string, err error) {
	entries, err := fs.ReadDir(files, "schema") // sorted by name
	if err != nil {
		return nil, err
	}
	for i, e := range entries {
		var n int
		if _, err := fmt.Sscanf(e.Name(), "%03d_", &n); err != nil || n != i+1 {
			return nil, fmt.Errorf("schema file %s is out of order: expected number %03d", e.Name(), i+1)
		}
		b, err := fs.ReadFile(files, "schema/"+e.Name())
		if err != nil {
			return nil, err
		}
		steps = append(steps, string(b))
	}
	return steps, nil
}

// MustLoad is like Load, but panics on an error. It is for files embedded in the program.
func MustLoad(files fs.FS) []string {
	steps, err := Load(files)
	if err != nil {
		panic(err)
	}
	return steps
}
