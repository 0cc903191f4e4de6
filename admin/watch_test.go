package admin

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// On a device of any size, the low-disk alert starts while there is still twice the free
// space at which the store refuses new mail.
func TestDiskIsLowBeforeItIsFull(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{20 << 20, 300 << 20, 5 << 30, 2 << 40} {
		refusedAt := freeSpaceAtRefusal(t, size)
		if !diskLow(store.Size{Free: 2 * refusedAt, Disk: size}) {
			t.Errorf("a disk of %d MiB refuses mail at %d MiB: got no alert at twice that", size>>20, refusedAt>>20)
		}
		if diskLow(store.Size{Free: size / 4, Disk: size}) {
			t.Errorf("a quarter of %d MiB: got low", size>>20)
		}
	}
}

// freeSpaceAtRefusal shrinks a store's free space until it refuses new mail, and returns
// a value just below that point.
func freeSpaceAtRefusal(t *testing.T, size int64) int64 {
	t.Helper()
	var free atomic.Int64
	free.Store(size)
	st, err := sqlite.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: wire.PublicKey{1},
		Free: func(string) (int64, int64, error) { return free.Load(), size, nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	}()
	for step, left := min(size, 1<<30)/500, min(size, 1<<30); left > 0; left -= step {
		free.Store(left)
		if err := st.Update(t.Context(), func(store.Tx) error { return nil }); err != nil {
			t.Fatal(err)
		}
		z, err := st.Size(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if z.Low {
			return left - step
		}
	}
	t.Fatalf("a disk of %d MiB: the store never refused new mail", size>>20)
	return 0
}

// A quarantine grows while it holds many, or twice what it did a day ago.
func TestCrowd(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	var c crowd
	for _, step := range []struct {
		after time.Duration
		n     int64
		grows bool
		next  string
	}{
		{0, 0, false, "0"},
		{time.Hour, 19, false, "0 since 13:00"},
		{time.Hour, 20, true, "0 since 13:00"},
		{22 * time.Hour, 20, true, "0 since 13:00"},
		{time.Hour, 20, false, "20"}, // a day after the change it is what there is
		{100 * time.Hour, 39, false, "20 since 17:00"},
		{time.Hour, 40, true, "20 since 17:00"},
		{time.Hour, 39, false, "20 since 17:00"},
		{23 * time.Hour, 39, false, "39"},
		{time.Hour, 39, false, "39"},
		{time.Hour, 78, true, "39 since 20:00"},
		{100 * time.Hour, 99, false, "99"},
		{time.Hour, 100, true, "99 since 01:00"},
		{time.Hour, 0, false, "99 since 01:00"},
		{-48 * time.Hour, 5, false, "5"}, // the clock was set back
	} {
		at = at.Add(step.after)
		var grows bool
		c, grows = c.now(step.n, at)
		next := fmt.Sprint(c.N)
		if !c.Since.IsZero() {
			next += " since " + c.Since.Format("15:04")
		}
		if grows != step.grows || next != step.next {
			t.Errorf("%d at %s: got %v, %q; want %v, %q", step.n, at.Format("02T15:04"), grows, next, step.grows, step.next)
		}
	}
}

// A trouble is told when it begins and once a day; a memory from the future, or one
// that can't be read, keeps nothing from being told.
func TestNews(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	bad, good := trouble{kind: "disk-low", text: "it is"}, trouble{kind: "disk-low"}
	told := func(ago time.Duration) alarm {
		return alarm{Told: map[string]time.Time{"disk-low ": now.Add(-ago), "other ": now.Add(-30 * time.Hour)}}
	}
	for _, tt := range []struct {
		name    string
		a       alarm
		t       trouble
		alerts  int
		changed bool
		left    int
	}{
		{"new", alarm{}, bad, 1, true, 1},
		{"told an hour ago", told(time.Hour), bad, 0, false, 2},
		{"told a day ago", told(24 * time.Hour), bad, 1, true, 1},
		{"told tomorrow", told(-24 * time.Hour), bad, 1, true, 1},
		{"over", told(time.Hour), good, 0, true, 0},
		{"never was", alarm{}, good, 0, false, 0},
	} {
		before := len(tt.a.Told)
		alerts, next, changed := tt.a.news(now, []trouble{tt.t})
		if len(alerts) != tt.alerts || changed != tt.changed || len(next.Told) != tt.left || len(tt.a.Told) != before {
			t.Errorf("%s: got %d alerts, changed %v, %d remembered; want %d, %v, %d", tt.name, len(alerts), changed, len(next.Told), tt.alerts, tt.changed, tt.left)
		}
	}
}
