package wire

import (
	"errors"
	"time"
)

// ErrTime is returned for a time that is not RFC 3339 in UTC.
var ErrTime = errors.New("not a UTC time")

// FormatTime formats t for a record, as RFC 3339 in UTC with milliseconds.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// ParseTime parses a record's time, which is RFC 3339 with an upper-case T and Z and at
// most nine fractional digits. It returns ErrTime for anything else.
func ParseTime(s string) (time.Time, error) {
	if len(s) < 20 || len(s) > 30 || s[10] != 'T' || s[len(s)-1] != 'Z' {
		return time.Time{}, ErrTime
	}
	if !digitsAt(s, "0000-00-00T00:00:00") {
		return time.Time{}, ErrTime
	}
	if fraction := s[19 : len(s)-1]; fraction != "" {
		if fraction[0] != '.' || !allDigits(fraction[1:]) {
			return time.Time{}, ErrTime
		}
	}
	t, err := time.Parse(time.RFC3339Nano, s)
	if err != nil {
		return time.Time{}, ErrTime
	}
	return t.UTC(), nil
}

// digitsAt reports whether s begins with pattern, in which 0 matches any digit.
func digitsAt[T string | []byte](s T, pattern string) bool {
	if len(s) < len(pattern) {
		return false
	}
	for i := range len(pattern) {
		if pattern[i] == '0' {
			if s[i] < '0' || s[i] > '9' {
				return false
			}
		} else if s[i] != pattern[i] {
			return false
		}
	}
	return true
}

func allDigits[T string | []byte](s T) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return len(s) > 0
}

// isDate reports whether JavaScript's Date accepts s in ISO form. That is a year, a month,
// or a day with an optional time and zone. Like Date, it accepts days up to 31 in any
// month.
func isDate(s []byte) bool {
	if !digitsAt(s, "0000") {
		return false
	}
	if s = s[4:]; len(s) == 0 {
		return true
	}
	if !digitsAt(s, "-00") || !digitsInRange(s[1:3], 1, 12) {
		return false
	}
	if s = s[3:]; len(s) == 0 {
		return true
	}
	if !digitsAt(s, "-00") || !digitsInRange(s[1:3], 1, 31) {
		return false
	}
	if s = s[3:]; len(s) == 0 {
		return true
	}
	if !digitsAt(s, "T00:00") || !digitsInRange(s[1:3], 0, 24) || !digitsInRange(s[4:6], 0, 59) {
		return false
	}
	midnight := s[1] == '2' && s[2] == '4' // hour 24 is valid only as 24:00
	zero := s[4] == '0' && s[5] == '0'
	if s = s[6:]; digitsAt(s, ":00") {
		if !digitsInRange(s[1:3], 0, 59) {
			return false
		}
		zero = zero && s[1] == '0' && s[2] == '0'
		if s = s[3:]; len(s) > 1 && s[0] == '.' {
			i := 1
			for i < len(s) && s[i] >= '0' && s[i] <= '9' {
				zero = zero && s[i] == '0'
				i++
			}
			if i == 1 {
				return false
			}
			s = s[i:]
		}
	}
	if midnight && !zero {
		return false
	}
	switch {
	case len(s) == 0:
		return true
	case len(s) == 1:
		return s[0] == 'Z'
	case len(s) == 6:
		hasSign := s[0] == '+' || s[0] == '-'
		return hasSign && digitsAt(s[1:], "00:00") && digitsInRange(s[1:3], 0, 23) && digitsInRange(s[4:6], 0, 59)
	}
	return false
}

func digitsInRange(two []byte, lo, hi int) bool {
	n := int(two[0]-'0')*10 + int(two[1]-'0')
	return lo <= n && n <= hi
}
