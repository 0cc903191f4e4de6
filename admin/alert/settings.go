package alert

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Settings is the alerts section of the configuration. With the zero value, no alerts are sent.
type Settings struct {
	Channels []Channel // names must be unique
	Rules    []Rule    // if empty, every kind goes to every channel
	// BestEffort sends the remaining parts of a message even after one fails.
	BestEffort bool
}

// EntryError is an error in the settings of one channel or rule.
type EntryError struct {
	Channel string // the channel's name, or "" for a rule
	Rule    int    // the rule's position, counted from 1, or 0 for a channel
	Err     error
}

func (e *EntryError) Error() string {
	if e.Rule > 0 {
		return fmt.Sprintf("rule %d: %v", e.Rule, e.Err)
	}
	name := e.Channel
	mayBeSecret := lacksType(e.Err) && input.QuoteKey(name) != `"`+name+`"`
	if !wire.ValidHostName(name) || mayBeSecret {
		name = input.QuoteKey(name)
	}
	return fmt.Sprintf("channel %s: %v", name, e.Err)
}

// lacksType reports whether err is about a whole entry or its type. Such an entry may be a
// stray secret.
func lacksType(err error) bool {
	bad, ok := errors.AsType[*input.FieldError](err)
	if !ok {
		return false
	}
	return bad.Field == "" || bad.Field == "type"
}

func (e *EntryError) Unwrap() error { return e.Err }

// ParseSettings parses the alerts section, a JSON object, and creates its channels. Empty
// input gives the zero Settings. The error joins one error for each invalid channel and
// rule, which starts with "channel NAME: " or "rule N: ". Errors name the key but never its
// value, which may be a misplaced secret.
func ParseSettings(b []byte, o ChannelOptions) (Settings, error) {
	if isEmptySection(b) {
		return Settings{}, nil
	}
	var sections struct{ Channels, Rules jsontext.Value }
	if err := decodeSettings(b, &sections); err != nil {
		return Settings{}, err
	}
	// Decode the other keys separately, so that an error in them does not hide errors in
	// channels and rules.
	var top struct {
		Channels   jsontext.Value `json:"channels"`
		Rules      jsontext.Value `json:"rules"`
		BestEffort bool           `json:"best_effort"`
	}
	errs := []error{decodeSettings(b, &top, knownKeysOnly)}
	channels, names, channelErrs := parseChannels(sections.Channels, o)
	errs = append(errs, channelErrs...)
	s := Settings{Channels: channels, BestEffort: top.BestEffort}

	var rules []jsontext.Value
	if !isEmptySection(sections.Rules) {
		if sections.Rules.Kind() == '{' {
			rules = append(rules, sections.Rules)
		} else if json.Unmarshal(sections.Rules, &rules) != nil {
			errs = append(errs, badKey("rules", "must be a list"))
		}
	}
	for i, value := range rules {
		r, err := parseRule(value, names)
		if err != nil {
			errs = append(errs, &EntryError{Rule: i + 1, Err: err})
		}
		s.Rules = append(s.Rules, r)
	}
	if err := errors.Join(errs...); err != nil {
		return Settings{}, err
	}
	return s, nil
}

func parseRule(value jsontext.Value, channels []string) (Rule, error) {
	var raw struct {
		Kinds    []string `json:"kinds"`
		Channels []string `json:"channels"`
		Quiet    string   `json:"quiet"`
		Repeat   string   `json:"repeat"`
	}
	if err := decodeSettings(value, &raw, knownKeysOnly); err != nil {
		return Rule{}, err
	}
	r := Rule{Kinds: raw.Kinds, Channels: raw.Channels}
	for i, kind := range raw.Kinds {
		r.Kinds[i] = strings.ReplaceAll(strings.ToLower(input.Trim(kind)), "_", "-")
		if !isRuleKind(r.Kinds[i]) {
			return Rule{}, badKey("kinds", "entry %d is not an alert kind (see docs/operate/alerts.md)", i+1)
		}
	}
	for i, name := range raw.Channels {
		if r.Channels[i] = input.Trim(name); slices.Contains(channels, r.Channels[i]) {
			continue
		}
		matches := slices.DeleteFunc(slices.Clone(channels), func(c string) bool { return !strings.EqualFold(c, input.Trim(name)) })
		if len(matches) != 1 {
			return Rule{}, badKey("channels", "entry %d is not a name in alerts.channels", i+1)
		}
		r.Channels[i] = matches[0]
	}
	var err error
	if r.Quiet, err = parseQuiet(raw.Quiet); err != nil {
		return Rule{}, err
	}
	if raw.Repeat != "" {
		if r.Repeat, err = input.Duration(raw.Repeat, 0); err != nil || r.Repeat < minRepeat || r.Repeat > maxRepeat {
			return Rule{}, badKey("repeat", "must be a duration from 1m to 7d")
		}
	}
	return r, nil
}

// findChannel returns the named channel, or nil.
func (s Settings) findChannel(name string) Channel {
	if i := slices.IndexFunc(s.Channels, func(c Channel) bool { return c.Name() == name }); i >= 0 {
		return s.Channels[i]
	}
	return nil
}
