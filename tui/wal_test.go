package tui

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Open screens must not keep a read transaction, which would stop checkpoints and let the
// WAL grow under write load.
func TestOpenScreensDoNotPinWAL(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, target := r.enrol("sender"), r.enrol("target")
	for range 3 {
		r.sendMessage(sender, target)
	}
	var drivers []*driver
	for _, keys := range [][]string{{"1"}, {"2"}, {"3"}, {"4"}, {"5"}, {"6"}, {"7"}, {"2", "enter"}, {"3", "enter"}} {
		drivers = append(drivers, newDriver(t, r.local).press(keys...))
	}

	// Each refresh runs alongside one write. Otherwise a single delayed read could pin most writes.
	refreshing := make(chan struct{})
	var writer sync.WaitGroup
	var written atomic.Int64
	writer.Go(func() {
		body := []byte(`"` + strings.Repeat("load", 16<<10) + `"`)
		for range refreshing {
			err := r.store.Update(context.Background(), func(tx store.Tx) error { return tx.SetState("load", body) })
			if err != nil {
				t.Error(err)
				continue
			}
			written.Add(int64(len(body)))
		}
	})
	defer writer.Wait()
	defer close(refreshing)

	const refreshes = 500
	worst := int64(0)
	for n := range refreshes {
		refreshing <- struct{}{}
		drivers[n%len(drivers)].advance(time.Second).lacks("✗")
		if n%10 != 9 {
			continue
		}
		testkit.NoError(t, r.store.Maintain(t.Context()))
		z, err := r.store.Size(t.Context())
		testkit.NoError(t, err)
		worst = max(worst, z.Log)
	}
	// A pinned WAL would hold everything that was written.
	t.Logf("at worst the log held %d of %d bytes written", worst, written.Load())
	if all := written.Load(); worst > all/2 {
		t.Errorf("the log grew to %d of %d bytes written: a reader pins it", worst, all)
	}
}
