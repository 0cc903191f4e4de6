package sqlite

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestImportFaults fails each statement that writes the new store, before and after it
// runs. The import must leave no files.
//
//test:slow
func TestImportFaults(t *testing.T) {
	t.Parallel()
	dir, at, applied := t.TempDir(), 0, false
	o := importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir)
	o.Lock = mustLock(t, dir)
	defer mustRelease(t, o.Lock)
	no, n := errors.New("the disk says no"), 0
	o.fault = func(_ string, done bool) error {
		if done == applied {
			if n++; n == at {
				return no
			}
		}
		return nil
	}
	stride := 1
	if testing.Short() {
		stride = 5
	}
	for at = 1; ; at += stride {
		for _, applied = range []bool{false, true} {
			n = 0
			_, err := Import(t.Context(), o)
			if n < at { // past the last statement
				if err != nil || at < 60 {
					t.Errorf("after %d statements: got %v; want it imported", n, err)
				}
				return
			}
			if !errors.Is(err, no) {
				t.Fatalf("statement %d: got %v; want %v", at, err, no)
			}
			wantOnly(t, dir, "relay.lock")
		}
	}
}

// However long an import takes, a start soon afterwards sees a fresh heartbeat and keeps
// the epoch.
func TestImportSetsTheHeartbeatLast(t *testing.T) {
	t.Parallel()
	o, now := importOptions(t, newTSStore(t), t.TempDir()), fixtureNow
	o.Now = func() time.Time { return now }
	o.step = func(name string) {
		if name == "committed" {
			now = now.Add(time.Hour)
		}
	}
	result, err := importInto(t, o)
	if err != nil || !result.At.Equal(fixtureNow) {
		t.Errorf("got %s, %v; want the time it began", result.At, err)
	}
	in, err := InfoAtRest(o.Dir)
	if err != nil || !in.Heartbeat.Equal(now) {
		t.Errorf("got a heartbeat of %s, %v; want %s", in.Heartbeat, err, now)
	}
}

// Cancelling an import at any step leaves no files.
func TestImportEndsWithItsContext(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"begun", "first item", "rows copied", "committed"} {
		o := importOptions(t, newTSStore(t), t.TempDir())
		o.Lock = mustLock(t, o.Dir)
		ctx, stop := context.WithCancel(t.Context())
		o.step = func(name string) {
			if name == at {
				stop()
			}
		}
		if _, err := Import(ctx, o); !errors.Is(err, context.Canceled) || Damaged(err) {
			t.Errorf("%s: got %v; want context.Canceled", at, err)
		}
		mustRelease(t, o.Lock)
		wantOnly(t, o.Dir, "relay.lock")
	}
}

// If the disk fails after the rename, the error says that the store is in place.
func TestImportInDoubt(t *testing.T) {
	t.Parallel()
	o := importOptions(t, newTSStore(t), filepath.Join(t.TempDir(), "data"))
	if err := MakeFolder(o.Dir); err != nil {
		t.Fatal(err)
	}
	away := o.Dir + ".away"
	o.step = func(name string) {
		if name == "renamed" {
			if err := os.Rename(o.Dir, away); err != nil {
				t.Error(err)
			}
		}
	}
	if _, err := importInto(t, o); !errors.Is(err, ErrImportNotSynced) {
		t.Errorf("got %v; want ErrImportNotSynced", err)
	}
	if exists, err := Exists(away); err != nil || !exists {
		t.Errorf("a store is there: %t, %v; want it", exists, err)
	}
}
