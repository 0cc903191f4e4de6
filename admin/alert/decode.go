package alert

import (
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// lenientOptions accepts settings as people write them: keys in any case, words for
// booleans, quoted numbers, and comma-separated text for a list. Strings are left
// alone, because one may be a password.
var lenientOptions = json.JoinOptions(json.MatchCaseInsensitiveNames(true), json.WithUnmarshalers(json.JoinUnmarshalers(
	input.Scalars,
	input.Scalar(func(s string) ([]string, error) {
		if list := listEntry().FindAllString(s, -1); list != nil {
			return list, nil
		}
		return []string{s}, nil // an invalid entry, because an empty list may mean all
	}),
)))

// listEntry matches text up to a comma or semicolon that is not in double quotes.
var listEntry = lazyregexp.New(`(?:\s*(?:"(?:\\.|[^"\\])*"|[^,;\s]))+`)

// decodeSettings reads an object of settings into a struct.
func decodeSettings(object []byte, to any, options ...json.Options) error {
	err := input.JSON(object, to, lenientOptions, json.JoinOptions(options...))
	if e, ok := errors.AsType[*input.FieldError](err); ok {
		e.Line = 0 // object is a part of the settings, or was converted from YAML
		if e.Field == "" {
			e.Text = "settings must be key: value pairs with unique keys"
		}
	}
	return err
}

var knownKeysOnly = json.RejectUnknownMembers(true)

// badKey returns an error that starts with key, from which a caller can find the line.
func badKey(key, format string, args ...any) error {
	return &input.FieldError{Field: key, Text: key + " " + fmt.Sprintf(format, args...)}
}

// isEmptySection reports whether a section of the settings is absent or has no entries.
func isEmptySection(section []byte) bool {
	switch strings.Join(strings.Fields(string(section)), "") {
	case "", "null", `""`, "[]", "{}":
		return true
	}
	return false
}
