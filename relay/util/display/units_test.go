package display

import (
	"testing"
	"time"
)

func TestUnits(t *testing.T) {
	for _, tt := range []struct{ got, want string }{
		{Duration(0), "0s"},
		{Duration(10 * time.Minute), "10m"},
		{Duration(10 * time.Hour), "10h"},
		{Duration(70 * time.Minute), "1h10m"},
		{Duration(time.Hour + 10*time.Second), "1h0m10s"},
		{Approx(0), "0 seconds"},
		{Approx(time.Second), "1 second"},
		{Approx(59 * time.Second), "59 seconds"},
		{Approx(time.Minute), "1 minute"},
		{Approx(119 * time.Minute), "1 hour"},
		{Approx(47 * time.Hour), "47 hours"},
		{Approx(48 * time.Hour), "2 days"},
		{Millis(1234 * time.Microsecond), "1.23 ms"},
		{Millis(1234 * time.Millisecond), "1234 ms"},
		{Age(-time.Second), "in the future"},
		{Age(90*time.Second + time.Millisecond), "1m30s"},
		{Age(50 * time.Hour), "2 days"},
		{Ago(90 * time.Second), "1m30s ago"},
		{Ago(-5 * time.Second), "5s in the future"},
		{Size(3 << 19), "1.5 MiB"},
		{PluralOf(1, "push", "pushes"), "1 push"},
		{PluralOf(0, "push", "pushes"), "0 pushes"},
	} {
		if tt.got != tt.want {
			t.Errorf("got %q; want %q", tt.got, tt.want)
		}
	}
}
