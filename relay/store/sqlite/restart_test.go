package sqlite

import (
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
)

// A refusal must not depend on a write that was rolled back and never stored.
func TestRefusedCallRunsAgainAfterARollback(t *testing.T) {
	t.Parallel()
	s := openWithoutWriter(t, testOptions(t.TempDir()))
	runs := 0
	errs := s.serveAll(
		func(tx store.Tx) error {
			if runs++; runs > 1 { // its session has ended meanwhile, for example
				return errOwn
			}
			return tx.SetState("seen", []byte("1"))
		},
		func(tx store.Tx) error {
			if _, err := tx.State("seen"); err == nil {
				return errors.New("already stored")
			}
			return nil
		},
		func(tx store.Tx) error { return errors.Join(tx.SetState("dry", []byte("1")), errOwn) },
	)
	if !errors.Is(errs[0], errOwn) || errs[1] != nil {
		t.Errorf("got %v; want the first call refused and the second accepted", errs)
	}
}
