package jobs

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // the container image has no zoneinfo

	"github.com/robfig/cron/v3"

	"github.com/agentmbx/agentmbx/relay/util/input"
)

// Only cron's parser and calendar are used. Its runner sleeps until the next wall
// clock time and does not notice when the clock is set back.
var fiveFields = cron.NewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow)

var descriptors = map[string]string{
	"@hourly":   "0 * * * *",
	"@daily":    "0 0 * * *",
	"@midnight": "0 0 * * *",
	"@weekly":   "0 0 * * 0",
	"@monthly":  "0 0 1 * *",
	"@yearly":   "0 0 1 1 *",
	"@annually": "0 0 1 1 *",
}

var cronFields = []struct{ name, values string }{
	{"minute", "0-59"}, {"hour", "0-23"}, {"day of month", "1-31"}, {"month", "1-12 or jan-dec"}, {"day of week", "0-7 or sun-sat"},
}

func parseSchedule(spec string) (cron.Schedule, error) {
	s, err := parseWords(strings.Fields(spec))
	if err != nil {
		return nil, fmt.Errorf(`schedule %.80q: %w (example: "17 3 * * *")`, spec, err)
	}
	return s, nil
}

func parseWords(words []string) (cron.Schedule, error) {
	zone, words, err := cutZone(words)
	if err != nil {
		return nil, err
	}
	if len(words) > 0 && strings.HasPrefix(words[0], "@") {
		name := strings.ToLower(words[0])
		switch {
		case name == "@every":
			return parseInterval(strings.Join(words[1:], " "))
		case descriptors[name] == "":
			return nil, fmt.Errorf("unknown descriptor %.20q: use @hourly, @daily, @weekly, @monthly, @yearly or @every", words[0])
		case len(words) > 1:
			return nil, fmt.Errorf("unexpected text after %s", name)
		}
		words = strings.Fields(descriptors[name])
	}
	spec, err := parseFields(words)
	if err != nil {
		return nil, err
	}
	return calendar{spec, zone}, nil
}

// cutZone removes a leading CRON_TZ= or TZ= word. Without one the zone is UTC.
func cutZone(words []string) (zone *time.Location, rest []string, err error) {
	if len(words) == 0 {
		return time.UTC, nil, nil
	}
	key, name, _ := strings.Cut(words[0], "=")
	if !strings.EqualFold(key, "CRON_TZ") && !strings.EqualFold(key, "TZ") {
		return time.UTC, words, nil
	}
	if name = strings.Trim(name, `"'`); strings.EqualFold(name, "UTC") {
		name = "UTC"
	}
	if zone, err = time.LoadLocation(name); err != nil || name == "" {
		return nil, nil, fmt.Errorf("unknown time zone %.40q: use an IANA name, as in CRON_TZ=Europe/Berlin", name)
	}
	return zone, words[1:], nil
}

func parseInterval(text string) (cron.Schedule, error) {
	d, err := input.Duration(text, 0)
	if err != nil || d < time.Minute {
		return nil, errors.New("@every requires a duration of at least one minute, such as 6h")
	}
	return cron.Every(d), nil
}

func parseFields(words []string) (*cron.SpecSchedule, error) {
	if len(words) != len(cronFields) {
		return nil, fmt.Errorf("expected 5 fields (minute, hour, day of month, month, day of week), found %d", len(words))
	}
	// Add one field at a time, so that an error can name its field.
	fields := []string{"*", "*", "*", "*", "*"}
	var parsed cron.Schedule
	for i, word := range append(words[:4:4], sundayAsZero(words[4])) {
		fields[i] = word
		var err error
		if parsed, err = fiveFields.Parse("TZ=UTC " + strings.Join(fields, " ")); err != nil || strings.Trim(word, ",") == "" {
			return nil, fmt.Errorf("invalid %s %.40q: use %s, with ascending ranges and positive steps", cronFields[i].name, words[i], cronFields[i].values)
		}
	}
	if parsed.Next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() { // 2000 and 2004 are leap years
		return nil, errors.New("that day does not exist in that month")
	}
	return parsed.(*cron.SpecSchedule), nil
}

// sundayAsZero rewrites a day-of-week field for a parser whose week ends at 6. It
// expands 7 and ranges that end on Sunday, and leaves everything else unchanged.
func sundayAsZero(field string) string {
	var list []string
	for entry := range strings.SplitSeq(field, ",") {
		days, stepText, hasStep := strings.Cut(entry, "/")
		from, to, isRange := strings.Cut(days, "-")
		if !isRange {
			to = from
		}
		first, last, step := weekday(from), weekday(to), 1
		if hasStep {
			step, _ = strconv.Atoi(stepText) // 0 if malformed
		}
		if first > 0 && last == 0 { // a range that ends on Sunday, such as fri-sun
			last = 7
		}
		if first < 0 || last < 0 || step < 1 || max(first, last) != 7 {
			list = append(list, entry)
			continue
		}
		if first > last { // a range that starts on Sunday, such as 7-2
			first = 0
		}
		for day := first; day <= last; day++ {
			if (day-first)%step == 0 {
				list = append(list, strconv.Itoa(day%7))
			}
		}
	}
	return strings.Join(list, ",")
}

// weekday returns the number of a day given by number or name, or -1.
func weekday(text string) int {
	if n, err := strconv.Atoi(text); err == nil {
		return n
	}
	return slices.Index([]string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}, strings.ToLower(text))
}
