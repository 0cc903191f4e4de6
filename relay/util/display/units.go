package display

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Duration formats d exactly, without trailing zero units: 10m, not 10m0s.
func Duration(d time.Duration) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}

// Approx formats d in one unit, rounded down: "47 hours", "2 days".
func Approx(d time.Duration) string {
	switch {
	case d < time.Minute:
		return Plural(d/time.Second, "second")
	case d < time.Hour:
		return Plural(d/time.Minute, "minute")
	case d < 48*time.Hour:
		return Plural(d/time.Hour, "hour")
	}
	return Plural(d/(24*time.Hour), "day")
}

// Millis formats a latency in milliseconds, with at least three significant digits.
func Millis(d time.Duration) string {
	ms := float64(d.Microseconds()) / 1000
	if d.Abs() >= 100*time.Millisecond {
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.3g ms", ms)
}

// Age formats how long ago something happened: to the second below two days, and then
// like Approx.
func Age(d time.Duration) string {
	switch {
	case d < 0:
		return "in the future"
	case d >= 48*time.Hour:
		return Approx(d)
	}
	return d.Round(time.Second).String()
}

// Ago formats an exact age: "1m30s ago", or "5s in the future" if d is negative.
func Ago(d time.Duration) string {
	if d < 0 {
		return (-d).String() + " in the future"
	}
	return d.String() + " ago"
}

// Relative formats t roughly, as seen from now: "3 hours ago" or "in 13 days".
func Relative(t, now time.Time) string {
	if t.Sub(now) >= time.Second {
		return "in " + Approx(t.Sub(now))
	}
	return Approx(max(now.Sub(t), 0)) + " ago"
}

// Time formats t in UTC to the second, or returns "-" for the zero time. The result is one
// word, so that it can be passed to a flag such as --since.
func Time(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format(time.RFC3339)
}

// Size formats a number of bytes in binary units: "1.5 MiB".
func Size(n int64) string { return humanize.IBytes(uint64(n)) }

// Plural formats a count of a regular noun: "1 item", "2 items".
func Plural[N ~int | ~int64](n N, noun string) string { return PluralOf(n, noun, noun+"s") }

// PluralOf formats a count with the given singular or plural: "1 push", "2 pushes".
func PluralOf[N ~int | ~int64](n N, one, many string) string {
	return fmt.Sprintf("%d %s", n, Agree(n, one, many))
}

// Agree returns the words that agree with a count, without the count: "was" or "were".
func Agree[N ~int | ~int64](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// ShortDuration formats d for a narrow column, with at most two units, such as "3h05m".
func ShortDuration(d time.Duration) string {
	switch d = max(0, d); {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", d/time.Minute, d%time.Minute/time.Second)
	case d < 24*time.Hour:
		return fmt.Sprintf("%dh%02dm", d/time.Hour, d%time.Hour/time.Minute)
	}
	return fmt.Sprintf("%dd%02dh", d/(24*time.Hour), d%(24*time.Hour)/time.Hour)
}
