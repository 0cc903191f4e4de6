package input

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// errDateOrder is returned for a date such as 01/02/2026. Dates such as 25/12/2026
// return it too, so that a script does not work on some days and fail on others.
var errDateOrder = errors.New("the order of day and month is ambiguous: use YYYY-MM-DD")

var (
	errTime    = errors.New("expected a time such as 2026-12-01 or 2026-12-01T09:30:00Z")
	errZone    = errors.New("the time zone is ambiguous: use UTC or an offset such as +01:00")
	errNoDate  = errors.New("the day is missing: put a date before the time, as in YYYY-MM-DD 22:00")
	errWeekday = errors.New("the weekday does not match the date: correct or remove it")

	yearLast = lazyregexp.New(`^\d\d?[-/.] ?\d\d?[-/.] ?\d\d`)
	unixTime = lazyregexp.New(`^@?(1\d{9})(?:\.?(\d{3}))?$`) // 2026120109 may be a date and an hour
	weekday  = lazyregexp.New(`^(MON|TUE|WED|THU|FRI|SAT|SUN)[A-Z]* `)
	// dateFiller matches what separates the day, month and year.
	dateFiller = lazyregexp.New(`(?:(\d)(?:ST|ND|RD|TH)|(SEP)T)?[-/., ]+`)
	// timeParts matches a date, a time of day, a zone, and the year that date(1) prints last.
	timeParts = lazyregexp.New(`^(.*?)(?:^|T| AT | )(\d[\d:]* ?[AP]M|\d\d?:[\d:.,]+|\d{6}) ?([A-Z+-].*?)??( \d{4})?$`)
	// zoneOffset matches an offset with the name that Go or JavaScript prints beside it.
	zoneOffset = lazyregexp.New(`^(?:GMT)?([+-]\d{4})(?: [A-Z]{3,5}| \(.*\))?$`)
)

// Time parses a date that starts with the year or names the month, with an optional
// weekday, time of day and UTC offset, or a Unix time. A time without an offset is in UTC.
func Time(s string) (time.Time, error) { return parseTime(s, time.Time{}) }

// Past parses a [Time], in which the date may be "today" or "yesterday", or a duration
// before now, such as "12h" or "2 days ago".
func Past(s string, now time.Time) (time.Time, error) {
	t, err := parseRelative(strings.TrimSuffix(Trim(s), " ago"), now, -1)
	if errors.Is(err, errTime) {
		return time.Time{}, fmt.Errorf("%w, or an age such as 24h or 7d", err)
	}
	return t, err
}

// Future parses a [Time], in which the date may be "today" or "tomorrow", or a duration
// after now, such as "12h" or "in 2 days". The result must be later than now.
func Future(s string, now time.Time) (time.Time, error) {
	t, err := parseRelative(strings.TrimPrefix(Trim(s), "in "), now, 1)
	if errors.Is(err, errTime) { // its examples are in the past
		day := now.UTC().AddDate(0, 0, 7).Format(time.DateOnly)
		return time.Time{}, fmt.Errorf("expected a time such as %s or %sT09:30:00Z, or a duration such as 24h or 7d", day, day)
	}
	if err == nil && !t.After(now) {
		return time.Time{}, errors.New("must be in the future")
	}
	return t, err
}

func parseRelative(s string, now time.Time, sign time.Duration) (time.Time, error) {
	if strings.EqualFold(s, "now") {
		return now, nil
	}
	if d, err := Duration(s, 0); err == nil && d >= 0 {
		return now.Add(sign * d), nil
	}
	return parseTime(s, now)
}

// Clock parses a time of day such as 22:00 or 10pm, and returns the time since midnight.
func Clock(s string) (time.Duration, error) {
	t, err := parseLayouts(strings.ToUpper(strings.Join(strings.Fields(Trim(s)), "")), "15:04:05", "15:04", "150405", "3:04:05PM", "3:04PM", "3PM")
	if err != nil {
		return 0, errors.New("expected a time of day such as 22:00")
	}
	return t.Sub(t.Truncate(24 * time.Hour)), nil
}

// parseTime accepts days relative to now, unless now is zero.
func parseTime(s string, now time.Time) (time.Time, error) {
	if len(s) > maxNumberLength {
		return time.Time{}, errTime
	}
	if t, err := time.Parse(time.RFC3339, s); err == nil {
		return t.UTC(), nil
	}
	s = strings.ToUpper(strings.Join(strings.Fields(strings.ReplaceAll(Trim(s), ", ", " ")), " "))
	if m := unixTime().FindStringSubmatch(s); m != nil {
		ms, err := strconv.ParseInt(m[1]+cmp.Or(m[2], "000"), 10, 64)
		return time.UnixMilli(ms).UTC(), err
	}
	date, clock, zone := strings.TrimSuffix(strings.TrimSuffix(s, " UTC"), " GMT"), "0:00", ""
	if m := timeParts().FindStringSubmatch(s); m != nil {
		date, clock, zone = m[1]+m[4], m[2], zoneOffset().ReplaceAllString(m[3], "$1")
	}
	sinceMidnight, err := Clock(clock)
	if err != nil || s == "" {
		return time.Time{}, errTime
	}
	// Other names, such as CST, and the sign in GMT+2, have several meanings.
	inZone, err := parseLayouts(zone, "", "UTC", "GMT", "Z07:00", "Z0700", "Z07")
	if err != nil {
		return time.Time{}, errZone
	}
	_, offset := inZone.Zone()
	day, err := parseDate(date, now.In(time.FixedZone("", offset)))
	if err != nil {
		return time.Time{}, err
	}
	return day.Add(sinceMidnight - time.Duration(offset)*time.Second), nil
}

// parseDate returns midnight UTC on the date s, which is in upper case.
func parseDate(s string, now time.Time) (time.Time, error) {
	named := weekday().FindString(s)
	s = s[len(named):]
	switch days, relative := map[string]int{"YESTERDAY": -1, "TODAY": 0, "TOMORROW": 1}[s]; {
	case relative && !now.IsZero():
		s = now.AddDate(0, 0, days).Format(time.DateOnly)
	case s == "":
		return time.Time{}, errNoDate
	case yearLast().MatchString(s):
		return time.Time{}, errDateOrder
	}
	day, err := parseLayouts(dateFiller().ReplaceAllString(s, "$1$2 "), "2006 1 2", "20060102", "2006 Jan 2", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006")
	if err == nil && named != "" && !strings.EqualFold(named[:3], day.Format("Mon")) {
		err = errWeekday
	}
	return day, err
}

func parseLayouts(s string, layouts ...string) (time.Time, error) {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return time.Time{}, errTime
}
