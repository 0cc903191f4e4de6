package delivery

import (
	"errors"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/input"
)

// lenientOptions accepts settings as people write them: keys in any case, words for
// booleans, quoted numbers, and comma-separated text for a list. Strings are left
// alone, because one may be a password.
var lenientOptions = json.JoinOptions(json.MatchCaseInsensitiveNames(true), json.WithUnmarshalers(json.JoinUnmarshalers(
	scalarUnmarshaler(input.Bool),
	scalarUnmarshaler(func(s string) (int, error) {
		n, err := input.Int(s)
		if int64(int(n)) != n {
			return 0, strconv.ErrRange
		}
		return int(n), err
	}),
	scalarUnmarshaler(func(s string) ([]string, error) {
		list := strings.Split(s, ",")
		for i := range list {
			list[i] = input.Trim(list[i])
		}
		return list, nil
	}),
)))

// scalarUnmarshaler decodes a JSON string or number with parse, and other values as usual.
func scalarUnmarshaler[T any](parse func(string) (T, error)) *json.Unmarshalers {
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

// decodeSettings reads an object of settings into a struct and rejects unknown keys.
func decodeSettings(object []byte, to any) error {
	if err := json.Unmarshal(object, to, lenientOptions, json.RejectUnknownMembers(true)); err != nil {
		return explainDecodeError(err)
	}
	return nil
}

// isEmptySection reports whether a section of the settings is absent or has no entries.
func isEmptySection(section []byte) bool {
	switch strings.Join(strings.Fields(string(section)), "") {
	case "", "null", `""`, "[]", "{}":
		return true
	}
	return false
}
