package display

import (
	"fmt"
	"strings"
	"time"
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

// Plural formats a count of a regular noun: "1 item", "2 items".
func Plural[N ~int | ~int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Count formats n with thousands separators.
func Count[N int | int64](n N) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
