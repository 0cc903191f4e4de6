package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// value is a setting's type, bound to the field that it fills. The same parser reads
// flags, variables and the file.
type value interface {
	fmt.Stringer
	set(text string) error // leaves the field unchanged on error
	syntax() form
	isZero() bool
	equal(other value) bool
	assign(other value)
}

// form describes how a value is written.
type form struct {
	expected   string   // the accepted values, for errors and docs
	zero       string   // how the zero value is shown
	noOptValue string   // the value of a flag that is given without one
	path       bool     // not trimmed before parsing: see input.Path
	list       bool     // may be a YAML sequence
	section    bool     // a YAML mapping, or JSON in a variable
	folder     bool     // a path that names a folder
	number     bool     // may be a YAML integer in another base, such as 0x10
	deletes    bool     // a duration after which something is deleted
	words      []string // the usual values, for completion
}

// flagType returns how the shell completes the value.
func (f form) flagType() cmdutil.Type {
	switch {
	case f.folder:
		return cmdutil.Folder
	case f.path:
		return cmdutil.File
	}
	return cmdutil.Suggest(f.words...)
}

// errValue is a parse error that form.expected explains. The text of any other parse error
// is shown, so it must not repeat a secret.
var errValue = errors.New("invalid value")

type field[T comparable] struct {
	to    *T
	form  form
	parse func(string) (T, error)
}

func (f field[T]) set(text string) error {
	if f.form.section {
		text = trimDocument(text)
	} else if !f.form.path {
		text = input.Trim(text)
	}
	v, err := f.parse(text)
	if errors.Is(err, errValue) {
		return errors.New("expected " + f.form.expected)
	}
	if err == nil {
		*f.to = v
	}
	return err
}

func (f field[T]) String() string {
	if f.isZero() && f.form.zero != "" {
		return f.form.zero
	}
	return fmt.Sprint(*f.to)
}

func (f field[T]) syntax() form           { return f.form }
func (f field[T]) isZero() bool           { return *f.to == *new(T) }
func (f field[T]) equal(other value) bool { return *f.to == *other.(field[T]).to }
func (f field[T]) assign(other value)     { *f.to = *other.(field[T]).to }

func validIf(ok bool) error {
	if !ok {
		return errValue
	}
	return nil
}

func isOff(s string) bool {
	if strings.EqualFold(s, "never") {
		return true
	}
	on, err := input.Bool(s)
	return err == nil && !on
}

func text(to *string, want string, parse func(string) (string, error)) value {
	return field[string]{to, form{expected: want}, parse}
}

// checked is a string that is validated by check, which may be nil. The error from check is
// not shown.
func checked(to *string, want string, check func(string) error) value {
	return text(to, want, func(s string) (string, error) { return s, validIf(check == nil || check(s) == nil) })
}

// unquotedKey matches the contents of relay.key after a shell has removed their quotes, as
// it does when it reads an environment file.
var unquotedKey = lazyregexp.New(`^\{publicKey:([A-Za-z0-9+/=]+),privateKey:([A-Za-z0-9+/=]+)\}$`)

func requoteKey(s string) (string, error) {
	return unquotedKey().ReplaceAllString(s, `{"publicKey":"$1","privateKey":"$2"}`), nil
}

func word(to *string) value {
	return checked(to, "a word of at most 64 characters", func(s string) error {
		return validIf(len(s) <= 64 && !strings.ContainsFunc(s, isBlankOrNonASCII))
	})
}

func isBlankOrNonASCII(r rune) bool { return r <= ' ' || r > '~' }

func boolean(to *bool) value {
	return field[bool]{to, form{expected: "true or false", noOptValue: "true"}, input.Bool}
}

// choice accepts one of a fixed set of words. If they include "off", false selects "off"
// and true selects the first word.
func choice(to *string, words ...string) field[string] {
	last := len(words) - 1
	return field[string]{to, form{expected: strings.Join(words[:last], ", ") + " or " + words[last]}, func(s string) (string, error) {
		if on, _ := input.Bool(s); on && slices.Contains(words, "off") {
			s = words[0]
		} else if isOff(s) {
			s = "off"
		}
		s, err := input.Choice(s, words...)
		return s, validIf(err == nil)
	}}
}

func proxyMode(to *string) value {
	modes := choice(to, "xff", "cloudflare", "real-ip", "off")
	return field[string]{to, form{expected: modes.form.expected, noOptValue: "xff", words: []string{"xff", "cloudflare", "real-ip"}}, func(s string) (string, error) {
		if isOff(s) {
			return "", nil
		}
		return modes.parse(s)
	}}
}

func path(to *string) value {
	return field[string]{to, form{expected: "a path", path: true}, ParsePath}
}

func folder(to *string) value {
	return field[string]{to, form{expected: "a path", path: true, folder: true}, ParsePath}
}

// optionalPath refuses words that look like an attempt to turn the setting off.
func optionalPath(to *string) field[string] {
	return field[string]{to, form{expected: "a path", path: true}, func(s string) (string, error) {
		if word, err := input.Choice(s, "off", "none", "null", "false", "disabled"); err == nil {
			if _, err := os.Lstat(s); err != nil {
				return "", fmt.Errorf("expected a path: unset it, or write ./%s if that is the name", word)
			}
		}
		return ParsePath(s)
	}}
}

// ParsePath returns the absolute form of a path that a user typed.
func ParsePath(s string) (string, error) {
	s, err := input.Path(s)
	if err != nil {
		return "", err
	}
	return filepath.Abs(s)
}

func bounded[T int | int64](to *T, low, high T, suffix string, parse func(string) (int64, error)) value {
	return field[T]{to, form{expected: fmt.Sprintf("%d to %d%s", low, high, suffix), number: true}, func(s string) (T, error) {
		n, err := parse(s)
		return T(n), validIf(err == nil && int64(low) <= n && n <= int64(high))
	}}
}

func integer[T int | int64](to *T, low, high T) value {
	return bounded(to, low, high, ", a whole number", input.Int)
}

// dayCount takes neither a unit nor "off", which earlier releases would refuse after a rollback.
func dayCount(to *int, high int) value {
	return bounded(to, 0, high, ", a number of days without a unit, such as 7, or 0 to turn it off", input.Int)
}

// size is a byte size that is stored rounded to the nearest unit.
func size[T int | int64](to *T, low, high T, unit int64, name string) value {
	return bounded(to, low, high, " "+name+", or a size such as 1.5MiB", func(s string) (int64, error) {
		n, err := input.Bytes(s, unit)
		return (n + unit/2) / unit, err
	})
}

// wholeUnits is a duration that is stored as a number of units.
func wholeUnits(to *int64, low, high int64, unit time.Duration, name string) value {
	return bounded(to, low, high, " whole "+name, func(s string) (int64, error) {
		d, err := input.Duration(s, unit)
		return int64(d / unit), validIf(err == nil && d%unit == 0)
	})
}

func duration(to *time.Duration, low, high time.Duration) value {
	return field[time.Duration]{to, form{expected: display.Duration(low) + " to " + display.Duration(high)}, func(s string) (time.Duration, error) {
		d, err := input.Duration(s, 0)
		return d, validIf(err == nil && low <= d && d <= high)
	}}
}

// retention stores "off" as 0. It refuses "0" and "none", which could mean no time or no limit.
// It accepts an ambiguous unit as "off", so that a relay that has one still starts; see CheckAges.
func retention(to *time.Duration, alsoOff ...string) value {
	return field[time.Duration]{to, form{expected: "days such as 90d, a duration such as 12h, or off", zero: "off", deletes: true}, func(s string) (time.Duration, error) {
		if _, err := input.Choice(s, append([]string{"off", "false", "forever"}, alsoOff...)...); err == nil {
			return 0, nil
		}
		d, err := input.Age(s)
		if errors.Is(err, input.ErrMinutesOrMonths) {
			return 0, nil
		}
		return d, validIf(err == nil && 0 < d && d <= 36_500*24*time.Hour)
	}}
}

func schedule(to *string) value {
	const want = "five cron fields, a descriptor such as @daily, or off"
	return text(to, want, func(s string) (string, error) {
		if isOff(s) {
			return "off", nil
		}
		if jobs.CheckSchedule("@"+s) == nil {
			s = "@" + s // daily
		}
		if err := jobs.CheckSchedule(s); err != nil {
			return "", fmt.Errorf("expected %s: %w", want, errors.Unwrap(err)) // without the quoted input
		}
		return strings.Join(strings.Fields(s), " "), nil
	})
}

func recipients(to *string) value {
	return field[string]{to, form{expected: "age recipients (age1…), separated by commas", list: true}, func(s string) (string, error) {
		_, err := backup.ParseRecipients(s) // its errors never quote the value
		return s, err
	}}
}

func tokenHash(to *api.TokenHash) value {
	return field[api.TokenHash]{to, form{expected: "the SHA-256 of a token, 64 hexadecimal digits (see agentmbx relay admin token -h)"}, func(s string) (api.TokenHash, error) {
		hash, err := api.ParseTokenHash(strings.TrimSuffix(s, "  -")) // as sha256sum prints it
		return hash, validIf(err == nil)
	}}
}

func document(to *string) value {
	const expected = "settings as key: value, or one JSON object"
	return field[string]{to, form{expected: expected, section: true}, func(s string) (string, error) {
		if s := strings.TrimSpace(s); strings.HasPrefix(s, "{") && json.Valid([]byte(s)) && checkSeparators([]byte(s)) == nil {
			return s, input.JSON([]byte(s), new(any)) // finds duplicate keys
		}
		root, err := parseYAML([]byte(s))
		if err != nil || root == nil {
			return "", cmp.Or(err, errValue)
		} else if root.Kind != yaml.MappingNode {
			return "", fmt.Errorf("expected %s, from line %d of the value", expected, root.Line)
		}
		return toJSON(root)
	}}
}

// trimDocument is [input.Trim] that preserves line numbers.
func trimDocument(s string) string {
	trimmed := input.Trim(s)
	before, _, _ := strings.Cut(s, trimmed)
	return strings.Repeat("\n", strings.Count(before, "\n")) + trimmed
}
