package sqlite

import (
	"errors"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// The package walvfs tests how a failed sync is detected, and what is on the disk after it.
func TestStoreStopsAfterAFailedSync(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	s, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Update(t.Context(), func(tx store.Tx) error { return tx.SetState("kept", []byte("1")) }); err != nil {
		t.Fatal(err)
	}
	s.guard.Fail(s.path, syscall.ENOSPC)

	if err := s.WaitForFailure(t.Context()); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("WaitForFailure: got %v; want the cause", err)
	}
	// A push that is a duplicate writes nothing, but must not be accepted either.
	if err := s.Update(t.Context(), func(store.Tx) error { return nil }); !errors.Is(err, store.ErrClosed) || errors.Is(err, store.ErrFull) {
		t.Errorf("Update: got %v; want ErrClosed", err)
	}
	if err := s.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Close: got %v; want the cause", err)
	}
	if dbfile.Size(s.path+"-wal") == 0 {
		t.Error("Close did not keep the WAL")
	}

	if s, err = Open(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	err = s.Update(t.Context(), func(tx store.Tx) error {
		_, err := tx.State("kept")
		return errors.Join(err, tx.SetState("later", []byte("1")))
	})
	if err := errors.Join(err, s.Close()); err != nil {
		t.Errorf("after the next Open: %v", err)
	}
}
