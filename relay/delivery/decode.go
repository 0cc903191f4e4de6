package delivery

import (
	"errors"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/input"
)

// lenient accepts settings as people write them: keys in any case, words for
// booleans, quoted numbers, and comma-separated text for a list. Strings are left
// alone, because one may be a password.
var lenient = json.JoinOptions(json.MatchCaseInsensitiveNames(true), json.WithUnmarshalers(json.JoinUnmarshalers(
	scalar(input.Bool),
	scalar(func(s string) (int, error) {
		n, err := input.Int(s)
		if int64(int(n)) != n {
			return 0, strconv.ErrRange
		}
		return int(n), err
	}),
	scalar(func(s string) ([]string, error) {
		list := strings.Split(s, ",")
		for i := range list {
			list[i] = input.Trim(list[i])
		}
		return list, nil
	}),
)))

// scalar decodes a JSON string or number with parse, and other values as usual.
func scalar[T any](parse func(string) (T, error)) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(d *jsontext.Decoder, to *T) error {
		if kind := d.PeekKind(); kind != '"' && kind != '0' {
			return errors.ErrUnsupported
		}
		token, err := d.ReadToken()
		if err == nil {
			*to, err = parse(token.String())
		}
		return err
	})
}

// decode reads an object of settings into a struct and rejects unknown keys.
func decode(object []byte, to any) error {
	if err := json.Unmarshal(object, to, lenient, json.RejectUnknownMembers(true)); err != nil {
		return misfit(err)
	}
	return nil
}

// emptySection reports whether a section of the settings is absent or has no entries.
func emptySection(section []byte) bool {
	switch strings.Join(strings.Fields(string(section)), "") {
	case "", "null", `""`, "[]", "{}":
		return true
	}
	return false
}
