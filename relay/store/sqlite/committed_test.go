package sqlite

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Committed is called once per group, with the number of calls, before those calls return.
// A failed COMMIT is reported as failed.
func TestCommitted(t *testing.T) {
	t.Parallel()
	var reported []Commit // written by the writer; read after Update returns
	var fail atomic.Bool
	o := testOptions(t.TempDir())
	o.Committed = func(c Commit) { reported = append(reported, c) }
	o.fault = func(query string, done bool) error {
		if fail.Load() && !done && strings.HasPrefix(query, "COMMIT") {
			return errors.New("the disk is gone")
		}
		return nil
	}
	s, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	nothing := func(store.Tx) error { return nil }
	if err := s.Update(t.Context(), nothing); err != nil {
		t.Fatal(err)
	}
	if len(reported) != 1 || reported[0].Calls != 1 || reported[0].Err || reported[0].Sync <= 0 || reported[0].Took < reported[0].Sync {
		t.Fatalf("got %+v; want one commit of one caller, with its times", reported)
	}
	refusal := errors.New("the caller's own")
	if err := s.Update(t.Context(), func(store.Tx) error { return refusal }); !errors.Is(err, refusal) {
		t.Fatalf("got %v; want the caller's own error", err)
	}
	if len(reported) != 2 || reported[1].Err {
		t.Fatalf("got %+v; want a second one that did not fail: a caller's error is its own", reported)
	}
	fail.Store(true)
	if err := s.Update(t.Context(), nothing); err == nil {
		t.Fatal("got nil; want an error")
	}
	fail.Store(false)
	if len(reported) != 3 || !reported[2].Err {
		t.Fatalf("got %+v; want a third one that failed", reported)
	}
}
