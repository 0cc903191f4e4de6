package input

import (
	"errors"
	"regexp"
	"strings"
	"time"
)

// ErrDateOrder is returned for a date such as 01/02/2026. Dates such as 25/12/2026
// return it too, so that a script does not work on some days and fail on others.
var ErrDateOrder = errors.New("the order of day and month is ambiguous: use YYYY-MM-DD")

var (
	errTime  = errors.New("expected a time such as 2026-12-01 or 2026-12-01T09:30:00Z")
	yearLast = regexp.MustCompile(`^\d\d?[-/.]\d\d?[-/.]\d\d`)

	dateLayouts  = []string{"2006-1-2", "2006/1/2", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006"}
	clockLayouts = []string{"", "T15:04:05", "T15:04", " 15:04:05", " 15:04", " 3:04 PM", " 3:04PM"}
	// Other zone abbreviations are ambiguous, and package time may read them as UTC.
	zoneLayouts = []string{"", "Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " UTC", " GMT"}
)

// Time parses a date that starts with the year or names the month, with an optional
// time of day and UTC offset. A time without an offset is in UTC.
func Time(s string) (time.Time, error) {
	if len(s) > maxNumberLength {
		return time.Time{}, errTime
	}
	s = strings.ToUpper(strings.Join(strings.Fields(strings.ReplaceAll(Trim(s), ", ", " ")), " "))
	if yearLast.MatchString(s) {
		return time.Time{}, ErrDateOrder
	}
	for _, date := range dateLayouts {
		for _, clock := range clockLayouts {
			for _, zone := range zoneLayouts {
				if clock == "" && strings.Contains(zone, "Z") {
					continue // in 2026-12-01-09, 09 is more likely an hour than an offset
				}
				if t, err := time.Parse(date+clock+zone, s); err == nil {
					return t.UTC(), nil
				}
			}
		}
	}
	return time.Time{}, errTime
}
