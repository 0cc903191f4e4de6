package health

import (
	"fmt"
	"testing"
	"time"
)

// A backlog counts as growing if it is large, or has doubled within a day.
func TestBacklogGrowth(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	var c BacklogCount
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
		{time.Hour, 20, false, "20"}, // after a day, the count becomes the baseline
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
		c, grows = c.Observe(step.n, at)
		next := fmt.Sprint(c.N)
		if !c.Since.IsZero() {
			next += " since " + c.Since.Format("15:04")
		}
		if grows != step.grows || next != step.next {
			t.Errorf("%d at %s: got %v, %q; want %v, %q", step.n, at.Format("02T15:04"), grows, next, step.grows, step.next)
		}
	}
}
