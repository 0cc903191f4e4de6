package tui

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
)

// formatSize formats a byte count in binary units, such as "1.5 MiB".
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

// countOf formats n with the singular or plural of a noun: "1 item", "2 items", "2 pushes".
func countOf[N int | int64](n N, one string) string {
	switch {
	case n == 1:
		return "1 " + one
	case strings.HasSuffix(one, "h"):
		one += "e"
	}
	return display.Count(n) + " " + one + "s"
}

// formatDuration formats d with at most two units, such as "3h05m".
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

// formatAgo formats at relative to now, such as "5s ago" or "in 5s". It returns "never" if
// at is zero, and "-" before the first tick has set now.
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

// formatAge formats the time since at, or returns "-" if either time is zero.
func formatAge(now, at time.Time) string {
	if at.IsZero() || now.IsZero() {
		return "-"
	}
	return formatDuration(max(0, now.Sub(at)))
}

// formatTime formats at in UTC, or returns "-" if it is zero.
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

func formatTimeAndAge(now, at time.Time) string {
	if at.IsZero() {
		return "never"
	}
	return formatTime(at) + "  (" + formatAgo(now, at) + ")"
}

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
