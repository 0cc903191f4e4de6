package input

import (
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const maxNumberLength = 100

var (
	// term matches a decimal number and its unit. A comma or space may only separate
	// groups of three digits, so that "1,5" is not read as 15.
	term = lazyregexp.New(`^((?:(?:[1-9]\d{0,2}(?:[, ]\d{3})+|\d+(?:_\d+)*)(?:\.\d*)?|\.\d+)(?:[eE]\+?\d\d?)?) ?(\pL*) ?`)

	// dotGroup matches a number such as 10.000, which is ten thousand in many countries.
	dotGroup   = lazyregexp.New(`^[1-9]\d{0,2}\.\d{3}$`)
	separators = strings.NewReplacer(",", "", " ", "", "_", "")
)

// sum adds up at most maxTerms numbers, each multiplied by the scale of its unit.
// A scale of 0 means that the unit is unknown. A number without a unit must be the
// only one, and whole.
func sum(s string, maxTerms int, scale func(unit string) int64) (n int64, ok bool) {
	if len(s) > maxNumberLength {
		return 0, false
	}
	s, negative := strings.CutPrefix(strings.Join(strings.Fields(Trim(s)), " "), "-")
	if !negative {
		s = strings.TrimPrefix(s, "+")
	}
	total := new(big.Rat)
	for i := 0; i == 0 || s != ""; i++ {
		m := term().FindStringSubmatch(s)
		if m == nil || i == maxTerms {
			return 0, false
		}
		s = s[len(m[0]):]
		number, ok := new(big.Rat).SetString(separators.Replace(m[1]))
		factor := scale(m[2])
		if !ok || factor == 0 {
			return 0, false
		}
		if m[2] == "" {
			isOnlyTerm := i == 0 && s == ""
			if !isOnlyTerm || !number.IsInt() || dotGroup().MatchString(m[1]) {
				return 0, false
			}
		}
		total.Add(total, number.Mul(number, big.NewRat(factor, 1)))
	}
	if negative {
		total.Neg(total)
	}
	whole := new(big.Int).Quo(total.Num(), total.Denom())
	return whole.Int64(), whole.IsInt64()
}

// Int parses a whole decimal number such as 10000, 10,000, 10_000 or 1e4.
func Int(s string) (int64, error) {
	// Every host command reads plain numbers from its files, which need no regular expression.
	if n, err := strconv.ParseInt(s, 10, 64); err == nil && len(s) <= maxNumberLength {
		return n, nil
	}
	if n, ok := sum(s, 1, func(unit string) int64 { return map[string]int64{"": 1}[unit] }); ok {
		return n, nil
	}
	return 0, errors.New("expected a whole number such as 1500")
}

// Bytes parses a size. MB and M are 1,000,000 bytes; MiB and Mi are 1,048,576.
// A number without a unit is multiplied by bare.
func Bytes(s string, bare int64) (int64, error) {
	n, ok := sum(s, 1, func(unit string) int64 {
		switch strings.ToLower(unit) {
		case "":
			return bare
		case "byte", "bytes":
			return 1
		}
		n, _ := humanize.ParseBytes("1" + unit) // 0 for an unknown unit
		return int64(n)
	})
	if !ok {
		return 0, errors.New("expected a size such as 50MB or 1.5GiB")
	}
	return n, nil
}

// Duration parses what [time.ParseDuration] does, and also days, weeks and words:
// "14d", "2 weeks", "1d 12h". A month is 30 days, and a year 365. A number without a
// unit is multiplied by bare; if bare is 0, only "0" may omit the unit.
func Duration(s string, bare time.Duration) (time.Duration, error) {
	_, err := time.ParseDuration(strings.ToLower(Trim(s)))
	isClockForm := err == nil && strings.ContainsAny(s, "hHsS")
	n, ok := sum(s, maxNumberLength, func(unit string) int64 {
		switch {
		case unit == "":
			return int64(bare)
		case unit == "M" && !isClockForm: // may mean months, except in 1H30M
			return 0
		}
		return int64(timeUnit(strings.ToLower(unit)))
	})
	if !ok && Trim(s) != "0" {
		return 0, errors.New("expected a duration such as 90m, 12h or 14d")
	}
	return time.Duration(n), nil
}

// ErrMinutesOrMonths is returned for an age such as 3m.
var ErrMinutesOrMonths = errors.New("m could mean minutes or months")

// Age is like [Duration], for an age that decides what is deleted. It accepts the unit m only
// after hours or before seconds, as in 1h30m and 3m0s, which is how Go prints a duration.
func Age(s string) (time.Duration, error) {
	d, err := Duration(s, 0)
	if _, lowerErr := Duration(strings.ToLower(s), 0); lowerErr != nil {
		return 0, errAge
	}
	var terms [][]string // the number and unit of each
	for rest := strings.TrimLeft(strings.Join(strings.Fields(strings.ToLower(Trim(s))), " "), "+-"); rest != ""; {
		m := term().FindStringSubmatch(rest)
		terms, rest = append(terms, m[1:]), rest[len(m[0]):]
	}
	isZero := err == nil && d == 0
	for i, t := range terms {
		afterHours := i > 0 && timeUnit(terms[i-1][1]) == time.Hour
		beforeSeconds := i+1 < len(terms) && timeUnit(terms[i+1][1]) == time.Second
		if t[1] == "m" && !afterHours && !beforeSeconds && !isZero {
			return 0, fmt.Errorf("%w: write %smin or %[2]smo", ErrMinutesOrMonths, t[0])
		}
	}
	if err != nil {
		return 0, errAge
	}
	return d, nil
}

var errAge = errors.New("expected a duration such as 90min, 12h or 14d")

func timeUnit(name string) time.Duration {
	switch name {
	case "sec", "secs", "second", "seconds":
		return time.Second
	case "min", "mins", "minute", "minutes":
		return time.Minute
	case "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	case "mo", "month", "months":
		return 30 * 24 * time.Hour
	case "y", "year", "years":
		return 365 * 24 * time.Hour
	}
	d, _ := time.ParseDuration("1" + name) // 0 for an unknown unit
	return d
}
