package input

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

func check[T comparable](t *testing.T, parse func(string) (T, error), good map[T][]string, bad ...string) {
	t.Helper()
	for want, forms := range good {
		for _, s := range forms {
			if got, err := parse(s); got != want || err != nil {
				t.Errorf("%q: got %v, %v; want %v", s, got, err, want)
			}
		}
	}
	for _, s := range bad {
		if got, err := parse(s); err == nil {
			t.Errorf("%q: got %v; want an error", s, got)
		}
	}
}

func TestText(t *testing.T) {
	check(t, func(s string) (string, error) { return string(Text([]byte(s))), nil }, map[string][]string{
		"é\n":  {"é\n", "é\r\n", "\ufeffé\n", "\xff\xfe\xe9\x00\r\x00\n\x00", "\xfe\xff\x00\xe9\x00\n"},
		"\xe9": {"\xe9"},
		"":     {"", "\ufeff"},
	})
}

func TestWords(t *testing.T) {
	check(t, Bool, map[bool][]string{true: {"YES", "On\r", `"true"`, "1"}, false: {"no", " FALSE", "“off”", "0"}}, "", "2", "yes please")
	check(t, func(s string) (string, error) { return Choice(s, "xff", "real-ip") }, map[string][]string{"real-ip": {"REAL_IP", "'real-ip' "}}, "", "real")
}

func TestInt(t *testing.T) {
	check(t, Int, map[int64][]string{
		10000: {"10000", "10,000", "10_000", "10\u00a0000", "1e+04", "+010000", "10000.0", "'10000'\r"},
		-3:    {"-3"},
	}, "", "-", "1,5", "10.000", "1.5", "1,0000", "0,001", "1 2", "0x10", "10k", "9223372036854775808", "1e99", strings.Repeat("0", 101))
}

func TestBytes(t *testing.T) {
	check(t, func(s string) (int64, error) { return Bytes(s, 1) }, map[int64][]string{
		50_000_000: {"50MB", "50 mb", "50M", "50000000", "50,000,000 bytes", "0.05GB"},
		3 << 19:    {"1.5MiB", "1536Ki"},
	}, "", "MB", "1,5GB", "1.5", "1GB 5MB", "5 Mbit", "9EiB", "14d")
}

func TestDuration(t *testing.T) {
	check(t, func(s string) (time.Duration, error) { return Duration(s, 0) }, map[time.Duration][]string{
		336 * time.Hour:  {"14d", "14D", "14 days", "2w", "13d 24h", "336h"},
		2160 * time.Hour: {"3 months", "3mo", "3 Months", "1 month 60d"},
		8760 * time.Hour: {"1y"},
		90 * time.Minute: {"90m", "1.5h", "1H30M", "90 min"},
		0:                {"0", "0s"},
	}, "", "14", "1h30", "1M", "6M 2days", "month", "1,5h", "d", "999999d")
	check(t, func(s string) (time.Duration, error) { return Duration(s, time.Hour) }, map[time.Duration][]string{2 * time.Hour: {"2", "120m"}}, "1h30", "1 1h")
}

func TestPath(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/op")
	for _, dir := range []string{"s ", "used /x", "~/old/x", "a #b"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	check(t, Path, map[string][]string{
		"s":            {"s", "s ", "s\r", `"s"`, "'s'\r", "\u200bs\u00a0"},
		"/home/op/s":   {"~/s", `"~/s"`, "$HOME/s", "${HOME}/s"},
		"used ":        {"used "},
		"b #a.db":      {"b #a.db"},
		"~/old":        {"~/old"},
		"a #b":         {"a #b"},
		"it's disk #2": {"it's disk #2"},
	}, "", `""`, `"s`, "~op/s", "$DATA/s", "/srv/${NAME}", "%APPDATA%/s", "s3://bucket", "/data # volume", "./data #volume", `C:\data`, "me@nas:/b", "AGE-SECRET-KEY-1X", "a\nb")
}

// Whatever the standard library accepts keeps its meaning.
func FuzzNumbers(f *testing.F) {
	for _, s := range []string{"-12", "010", "1h30m", ".5s", "1,000 MB", "1e9"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		n, intErr := Int(s)
		size, _ := Bytes(s, 1)
		d, _ := Duration(s, 0)
		if len(s) > maxNumberLength {
			return
		}
		if want, err := strconv.ParseInt(s, 10, 64); err == nil && (n != want || size != want || intErr != nil) {
			t.Errorf("%q: got %d and %d bytes, %v; want %d", s, n, size, intErr, want)
		}
		// time.ParseDuration rounds each term.
		if want, err := time.ParseDuration(s); err == nil && want.Abs() < 1<<62 && (d-want).Abs() > time.Microsecond {
			t.Errorf("%q: got %v; want %v", s, d, want)
		}
	})
}

func TestAge(t *testing.T) {
	check(t, Age, map[time.Duration][]string{
		0:                   {"0", "0m"},
		3 * time.Minute:     {"3min", "3 Minutes", "3m0s", "180s"},
		90 * time.Minute:    {"1h30m", "1H30M", "1 hour 30 m", "1h30m0s"},
		90 * 24 * time.Hour: {"3mo", "3 months", "90d"},
	}, "3", "m", "3x", "1,5m")
	for _, s := range []string{"3m", " '3 m' ", "3M", "1y3m", "3m 2d", "1y 3m 2h", "+3m"} {
		if _, err := Age(s); !errors.Is(err, ErrMinutesOrMonths) || !strings.HasSuffix(err.Error(), "write 3min or 3mo") {
			t.Errorf("%q: got %v; want both spellings", s, err)
		}
	}
}
