package cmdutil

import (
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{"90m": 90 * time.Minute, "7d": 168 * time.Hour, "1.5 days": 36 * time.Hour,
		"36500d": 36500 * 24 * time.Hour, "0s": 0, "-1h": 0, "-1d": 0, "d": 0, "30": 0, "999999d": 0, "": 0, "soon": 0} {
		got, err := Duration("--for", text, false)
		wrongCode := err != nil && ExitCode(err) != CodeUsage
		if got != want || (err == nil) != (want > 0) || wrongCode {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestPastTime(t *testing.T) {
	now := time.Date(2026, 2, 3, 0, 0, 0, 0, time.UTC)
	before := now.AddDate(0, 0, -2)
	for text, want := range map[string]time.Time{"": {}, "0": now, "0d": now, "2d": before, "2 days ago": before, "2026-02-01": before} {
		if got, err := PastTime("--since", text, now); err != nil || !got.Equal(want) {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestPastTimeAcceptsDays(t *testing.T) {
	midnight := time.Date(2026, 2, 3, 0, 0, 0, 0, time.UTC)
	now := midnight.Add(9 * time.Hour).In(time.FixedZone("", -10*3600))
	for text, want := range map[string]time.Time{"today": midnight, " Yesterday ": midnight.AddDate(0, 0, -1), "9h": midnight} {
		if got, err := PastTime("--since", text, now); err != nil || !got.Equal(want) {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestFilterAcceptsStoredKinds(t *testing.T) {
	got, err := Filter("--op", "Newer", []string{"backup"}, func() (bool, error) { return true, nil })
	if got != "Newer" || err != nil {
		t.Errorf("got %q, %v; want Newer", got, err)
	}
}
