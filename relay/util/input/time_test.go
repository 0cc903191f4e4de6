package input

import (
	"regexp"
	"testing"
	"time"
)

func TestTime(t *testing.T) {
	for want, texts := range map[string][]string{
		"2026-02-01T00:00:00Z": {"2026-02-01", " '2026/2/1'\r", "1 feb 2026", "February 1, 2026", "2026-02-01 UTC", "20260201", "2026.02.01", "01-Feb-2026", "Sunday, Feb. 1st, 2026", "1. February 2026", "2026-02-01 12am"},
		"2026-02-01T21:30:00Z": {"2026-02-01t21:30:00z", "2026-02-01 21:30", "2026-02-01 22:30:00 +0100", "2026-02-01 16:30:00-05", "Feb 1, 2026, 9:30 pm"},
		"2026-08-01T21:30:00Z": {
			"Sat Aug  1 21:30:00 UTC 2026", "Sat Aug 1 21:30:00 2026", "Sat, 01 Aug 2026 21:30:00 GMT", "2026-08-01 23:30:00 +0200 CEST", "20260801T213000Z",
			"1 August 2026 at 9:30:00\u202fPM", "Sat Aug 01 2026 23:30:00 GMT+0200 (Central European Summer Time)", "2026-08-01T21:30:00+0000", "@1785619800", "1785619800000",
		},
		errZone.Error():          {"2026-02-01 09:30 CST", "2026-02-01 09:30 GMT+2"},
		errNoDate.Error():        {"22:00", "10pm UTC"},
		errWeekday.Error():       {"Mon 1 Feb 2026"},
		"2026-02-01T21:30:00.5Z": {"2026-02-01T23:30:00.500+02:00"},
		errDateOrder.Error():     {"01/02/2026", "1.2.26", "25-12-2026 10:00"},
		errTime.Error():          {"", "2026", "2026-02-30", "2026-02-01-09", "2026-02-01 25:00", "2026020109", "1 Feb 26", "1 Feb", "today"},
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

func TestRelativeTimes(t *testing.T) {
	now := time.Date(2026, 3, 1, 23, 30, 0, 0, time.UTC).In(time.FixedZone("", 9*3600))
	for _, tt := range []struct {
		parse      func(string, time.Time) (time.Time, error)
		text, want string // want is "" for an error
	}{
		{Past, "Today", "03-01 00:00"},
		{Past, "yesterday 22:00", "02-28 22:00"},
		{Past, "yesterday at 10pm", "02-28 22:00"},
		{Past, "yesterday 22:00 +02:00", "03-01 20:00"}, // it is 2 March there
		{Past, "2 days ago", "02-27 23:30"},
		{Past, "now", "03-01 23:30"},
		{Past, "1 Sept 2025", "09-01 00:00"},
		{Past, "-1h", ""},
		{Past, "22:00", ""},
		{Future, "tomorrow 9:00", "03-02 09:00"},
		{Future, "in 2 days", "03-03 23:30"},
		{Future, "today", ""},
		{Future, "1h ago", ""},
	} {
		got, err := tt.parse(tt.text, now)
		if (err != nil) != (tt.want == "") || err == nil && got.UTC().Format("01-02 15:04") != tt.want {
			t.Errorf("%q: got %v, %v; want %q", tt.text, got, err, tt.want)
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

func TestSuggestedTimesAreAccepted(t *testing.T) {
	example := regexp.MustCompile(`\d[^ ,]*`)
	for _, year := range []int{2027, 2100} {
		now := time.Date(year, 12, 31, 23, 59, 0, 0, time.UTC)
		for _, parse := range []func(string, time.Time) (time.Time, error){Past, Future} {
			_, hint := parse("soon", now)
			if hint == nil || !example.MatchString(hint.Error()) {
				t.Fatalf("got %v; want an error with examples", hint)
			}
			for _, text := range example.FindAllString(hint.Error(), -1) {
				if _, err := parse(text, now); err != nil {
					t.Errorf("in %d, the suggestion %s is refused: %v", year, text, err)
				}
			}
		}
	}
}
