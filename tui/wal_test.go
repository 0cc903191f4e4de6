package tui

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/testkit"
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
	d := pane{env: env{svc: r.local, actor: "cli:test", storeDir: r.dir}}
	screens := []screen{newOverview(d), newQueues(d), newEnrolments(d), newQuarantine(d), newBackups(d), newJobs(d), newLog(d)}
	// Also open a queue's items and a host's details.
	for _, open := range []screen{newQueues(d), newEnrolments(d)} {
		open, _ = open.update(open.load()())
		open, _ = open.update(tea.KeyMsg{Type: tea.KeyEnter})
		screens = append(screens, open)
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
		i := n % len(screens)
		msg := screens[i].load()()
		testkit.NoError(t, errorOf(msg))
		screens[i], _ = screens[i].update(tickMsg(clock.Add(time.Duration(n) * time.Second)))
		screens[i], _ = screens[i].update(msg)
		_ = screens[i].view(80, 24)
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
