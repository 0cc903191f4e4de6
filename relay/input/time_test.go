package input

import (
	"testing"
	"time"
)

func TestTime(t *testing.T) {
	for want, texts := range map[string][]string{
		"2026-02-01T00:00:00Z":   {"2026-02-01", " '2026/2/1'\r", "1 feb 2026", "February 1, 2026", "2026-02-01 UTC"},
		"2026-02-01T21:30:00Z":   {"2026-02-01t21:30:00z", "2026-02-01 21:30", "2026-02-01 22:30:00 +0100", "2026-02-01 16:30:00-05", "Feb 1, 2026, 9:30 pm"},
		"2026-02-01T21:30:00.5Z": {"2026-02-01T23:30:00.500+02:00"},
		ErrDateOrder.Error():     {"01/02/2026", "1.2.26", "25-12-2026 10:00"},
		errTime.Error():          {"", "2026", "2026-02-30", "2026-02-01-09", "2026-02-01 09:30 CST", "2026-02-01 09:30 GMT+2"},
	} {
		for _, text := range texts {
			at, err := Time(text)
			got := at.Format(time.RFC3339Nano)
			if err != nil {
				got = err.Error()
			}
			if got != want {
				t.Errorf("%q: got %s; want %s", text, got, want)
			}
		}
	}
}

func FuzzTime(f *testing.F) {
	f.Add("2026-02-01T23:30:00.5+02:00")
	f.Fuzz(func(t *testing.T, s string) {
		got, err := Time(s)
		if want, bad := time.Parse(time.RFC3339, s); bad == nil && len(s) <= maxNumberLength && (err != nil || !got.Equal(want)) {
			t.Errorf("%q: got %v, %v; want %v", s, got, err, want)
		}
	})
}
