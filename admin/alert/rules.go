package alert

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// Rule selects which alerts go to which channels, and when. For each channel, the first
// rule that matches both the kind and the channel applies. If none matches, the channel
// does not get the alert. Put rules for urgent kinds before rules with a quiet period.
type Rule struct {
	Kinds    []string      // empty matches every kind
	Channels []string      // channel names; empty matches every channel
	Quiet    Quiet         // deliveries wait until this period ends
	Repeat   time.Duration // after an alert is sent, others of its kind and subject are collected for this long and sent together; 0 selects the default
}

// Bounds of Rule.Repeat.
const (
	defaultRepeat = time.Hour
	minRepeat     = time.Minute
	maxRepeat     = 7 * 24 * time.Hour // must be less than finishedRetention
)

// defaultRepeatOf returns the Repeat of a rule that sets none.
func defaultRepeatOf(kind string) time.Duration {
	switch kind {
	case KindHostAway: // each is about a further host, and the operator has chosen how long that may wait
		return minRepeat
	case KindRestored: // each says what a further restore has lost, and the operator checks the recovery with it
		return minRepeat
	}
	return defaultRepeat
}

// ruleFor returns the first rule that matches a kind and a channel.
func (s Settings) ruleFor(kind, channel string) (Rule, bool) {
	if len(s.Rules) == 0 {
		return Rule{Repeat: defaultRepeatOf(kind)}, true
	}
	names := func(list []string, name string) bool { return len(list) == 0 || slices.Contains(list, name) }
	i := slices.IndexFunc(s.Rules, func(r Rule) bool { return names(r.Kinds, kind) && names(r.Channels, channel) })
	if i < 0 {
		return Rule{}, false
	}
	r := s.Rules[i]
	r.Repeat = cmp.Or(r.Repeat, defaultRepeatOf(kind))
	return r, true
}

// ruleForAlert is like ruleFor, but a resolution follows the rule of its alert, and no channel
// gets an alert about its own failure.
func (s Settings) ruleForAlert(kind, subject, channel string) (Rule, bool) {
	kind, subject = Topic(kind, subject)
	if kind == KindChannelFailed && subject == channel {
		return Rule{}, false
	}
	return s.ruleFor(kind, channel)
}

// sendsAnyTo reports whether some kind of alert goes to a channel.
func (s Settings) sendsAnyTo(channel string) bool {
	return slices.ContainsFunc(Kinds, func(k Kind) bool {
		_, matched := s.ruleFor(k.Name, channel)
		return matched && isRuleKind(k.Name)
	})
}

// Channels returns the names of the channels that the rules select for an alert.
func (dp *Dispatcher) Channels(a store.Alert) (names []string) {
	s := dp.settings.Load()
	for _, ch := range s.Channels {
		if _, ok := s.ruleForAlert(a.Kind, a.Subject, ch.Name()); ok {
			names = append(names, ch.Name())
		}
	}
	return names
}

// afterQuiet returns the first time at or after t when d may be sent.
func (s Settings) afterQuiet(d store.Delivery, t time.Time) time.Time {
	if r, ok := s.ruleForAlert(d.Kind, d.Subject, d.Channel); ok && !d.Asked {
		return r.Quiet.nextAllowed(t)
	}
	return t
}

// Quiet is a daily period, in UTC, during which no alerts are sent. If To is before From,
// it spans midnight. The zero value means no quiet period.
type Quiet struct{ From, To time.Duration } // since midnight

const day = 24 * time.Hour

// nextAllowed returns the end of the quiet period that contains t, or t if it is outside one.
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

var errQuiet = badKey("quiet", "must be a range of 24-hour UTC times, such as 22:00-07:00")

func parseQuiet(s string) (Quiet, error) {
	if s == "" {
		return Quiet{}, nil
	}
	start, end, _ := strings.Cut(strings.ReplaceAll(strings.TrimSuffix(strings.ToUpper(input.Trim(s)), "UTC"), "–", "-"), "-")
	from, err := input.Clock(start)
	to, err2 := input.Clock(end)
	if err != nil || err2 != nil || from == to || from%time.Minute+to%time.Minute != 0 {
		return Quiet{}, errQuiet
	}
	return Quiet{from, to}, nil
}
