package file

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

func TestProjectionEndsAfterAFailedSync(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "evidence.db")
	o, err := Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	o.db.Guard.Fail(path, syscall.EIO)
	if err := evidence.New(evidence.Options{Outbox: o}).Run(t.Context()); !errors.Is(err, syscall.EIO) {
		t.Errorf("Run: got %v; want the cause", err)
	}
	if err := o.Close(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Close: got %v; want the cause", err)
	}
	if _, err := evidence.New(evidence.Options{Outbox: open(t, path)}).Once(t.Context()); err != nil {
		t.Errorf("after the next Open: %v", err)
	}
}
