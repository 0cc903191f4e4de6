package tui

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
)

// formatSize is a number of bytes for people.
func formatSize(n int64) string {
	if n > -1024 && n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	f, unit := float64(n)/1024, 0
	for f >= 999.95 || f <= -999.95 {
		f, unit = f/1024, unit+1
	}
	return fmt.Sprintf("%.1f %ciB", f, "KMGTPE"[unit])
}

// countOf is a number of things: "1 item", "2 items", "2 pushes".
func countOf[N int | int64](n N, one string) string {
	switch {
	case n == 1:
		return "1 " + one
	case strings.HasSuffix(one, "h"):
		one += "e"
	}
	return display.Count(n) + " " + one + "s"
}

// formatDuration is a duration for people, of two units at most.
func formatDuration(d time.Duration) string {
	if d < 0 {
		return "-" + formatDuration(-d)
	}
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", d/time.Minute, d%time.Minute/time.Second)
	case d < 24*time.Hour:
		return fmt.Sprintf("%dh%02dm", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%dd%02dh", d/(24*time.Hour), d%(24*time.Hour)/time.Hour)
}

// formatAgo is how long before now something was, or how long after: "never" for a zero
// time, "-" before the first tick.
func formatAgo(now, at time.Time) string {
	switch {
	case at.IsZero():
		return "never"
	case now.IsZero():
		return "-"
	case at.After(now.Add(time.Second)):
		return "in " + formatDuration(at.Sub(now))
	}
	return formatDuration(max(0, now.Sub(at))) + " ago"
}

// formatAge is how old something is, "-" for what is not.
func formatAge(now, at time.Time) string {
	if at.IsZero() || now.IsZero() {
		return "-"
	}
	return formatDuration(max(0, now.Sub(at)))
}

// formatTime is a time in UTC to the second, "-" for none.
func formatTime(at time.Time) string {
	if at.IsZero() {
		return "-"
	}
	return at.UTC().Format("2006-01-02 15:04:05Z")
}

func nonEmpty(list ...string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == "" })
}

func joinNonEmpty(sep string, list ...string) string { return strings.Join(nonEmpty(list...), sep) }

// formatTimeAndAge is a time, and how long ago that is.
func formatTimeAndAge(now, at time.Time) string {
	if at.IsZero() {
		return "never"
	}
	return formatTime(at) + "  (" + formatAgo(now, at) + ")"
}

// formatTimeLeft is how long there is until a time.
func formatTimeLeft(now, at time.Time) string {
	switch {
	case at.IsZero():
		return "never"
	case now.IsZero():
		return "-"
	case !at.After(now):
		return "now"
	}
	return formatDuration(at.Sub(now))
}
