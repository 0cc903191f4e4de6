package delivery

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Rule says which alerts go to which channels, and when. For each channel the first
// rule counts that names both the kind and the channel; without one the channel is
// not told. So what is urgent gets a rule of its own, before the one with the quiet
// times.
type Rule struct {
	Kinds    []string      // none: all
	Channels []string      // by name; none: all
	Quiet    Quiet         // what is due in it waits for its end
	Repeat   time.Duration // the first alert of a kind and subject goes at once; those within Repeat after it are told together at its end
}

// Bounds of Rule.Repeat.
const (
	defaultRepeat = time.Hour
	minRepeat     = time.Minute
	maxRepeat     = 7 * 24 * time.Hour // delivered ones are remembered for longer
)

// ruleFor is the rule for alerts of a kind to a channel, if any has them sent.
func (s Settings) ruleFor(kind, channel string) (Rule, bool) {
	if len(s.Rules) == 0 {
		return Rule{Repeat: defaultRepeat}, true
	}
	names := func(list []string, name string) bool { return len(list) == 0 || slices.Contains(list, name) }
	i := slices.IndexFunc(s.Rules, func(r Rule) bool { return names(r.Kinds, kind) && names(r.Channels, channel) })
	if i < 0 {
		return Rule{}, false
	}
	r := s.Rules[i]
	r.Repeat = cmp.Or(r.Repeat, defaultRepeat)
	return r, true
}

// afterQuiet is the first time at or after t when a delivery may be sent.
func (s Settings) afterQuiet(d store.Delivery, t time.Time) time.Time {
	if r, ok := s.ruleFor(d.Kind, d.Channel); ok && !d.Asked {
		return r.Quiet.nextAllowed(t)
	}
	return t
}

// Quiet is a time of the day, in UTC, in which nobody wants to be told. Where it ends
// before it begins it goes over midnight. The zero value is none.
type Quiet struct{ From, To time.Duration } // since midnight

const day = 24 * time.Hour

// nextAllowed is when the quiet is over that holds at t; t itself when none does.
func (q Quiet) nextAllowed(t time.Time) time.Time {
	midnight := t.UTC().Truncate(day)
	now := t.Sub(midnight)
	switch {
	case q.From <= now && now < q.To, q.To < q.From && now < q.To:
		return midnight.Add(q.To)
	case q.To < q.From && q.From <= now:
		return midnight.Add(day + q.To)
	}
	return t
}

var errQuiet = errors.New("quiet must be a range of 24-hour UTC times, such as 22:00-07:00")

func parseQuiet(s string) (Quiet, error) {
	if s == "" {
		return Quiet{}, nil
	}
	const clock = "15:04"
	start, end, _ := strings.Cut(strings.ReplaceAll(strings.TrimSuffix(strings.ToUpper(input.Trim(s)), "UTC"), "–", "-"), "-")
	from, err := time.Parse(clock, input.Trim(start))
	to, err2 := time.Parse(clock, input.Trim(end))
	if err != nil || err2 != nil || from.Equal(to) {
		return Quiet{}, errQuiet
	}
	return Quiet{sinceMidnight(from), sinceMidnight(to)}, nil
}

func sinceMidnight(t time.Time) time.Duration {
	return time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
}
