package api

import (
	"encoding"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// The arguments of a read call are a flat struct, sent as the URL's query. Each field is
// one parameter with the field's JSON name. Zero values are omitted.

// maxQuery limits the size of a query, so that it and the other headers fit in maxHeaderBytes.
const maxQuery = 8 << 10

// encodeQuery encodes the struct q as a query string.
func encodeQuery(q any) (string, error) {
	values := url.Values{}
	var failed error
	eachParam(reflect.ValueOf(q), func(name string, f reflect.Value) {
		if f.IsZero() {
			return
		}
		text, err := paramText(f)
		if err != nil && failed == nil {
			failed = badParam(name, err.Error())
		}
		values.Set(name, text)
	})
	s := values.Encode()
	if failed == nil && len(s) > maxQuery {
		failed = fmt.Errorf("%w: the filter is too long", errkind.ErrBadRequest)
	}
	return s, failed
}

// decodeQuery decodes a query string into the struct that to points to. It returns
// errkind.ErrBadRequest for an unknown, repeated or invalid parameter.
func decodeQuery(raw string, to any) error {
	values, err := url.ParseQuery(raw)
	if err != nil || len(raw) > maxQuery {
		return fmt.Errorf("%w: the query string is malformed or too long", errkind.ErrBadRequest)
	}
	var failed error
	eachParam(reflect.ValueOf(to).Elem(), func(name string, f reflect.Value) {
		given := values[name]
		delete(values, name)
		if len(given) == 0 || failed != nil {
			return
		}
		if len(given) > 1 {
			failed = badParam(name, "given more than once")
		} else if err := setParam(f, given[0]); err != nil {
			failed = badParam(name, err.Error())
		}
	})
	for name := range values {
		if failed == nil {
			failed = fmt.Errorf("%w: unknown parameter %.40q", errkind.ErrBadRequest, name)
		}
	}
	return failed
}

func badParam(name, what string) error {
	return fmt.Errorf("%w: %s: %s", errkind.ErrBadRequest, name, what)
}

// eachParam calls fn for each field of v, including the fields of embedded structs.
func eachParam(v reflect.Value, fn func(name string, f reflect.Value)) {
	for i := range v.NumField() {
		field := v.Type().Field(i)
		if field.Anonymous {
			eachParam(v.Field(i), fn)
			continue
		}
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		fn(name, v.Field(i))
	}
}

func paramText(f reflect.Value) (string, error) {
	if m, ok := f.Interface().(encoding.TextMarshaler); ok {
		b, err := m.MarshalText()
		return string(b), err
	}
	return fmt.Sprint(f.Interface()), nil
}

func setParam(f reflect.Value, text string) error {
	if u, ok := f.Addr().Interface().(encoding.TextUnmarshaler); ok {
		if u.UnmarshalText([]byte(text)) != nil {
			return errors.New("invalid value")
		}
		return nil
	}
	switch f.Kind() {
	case reflect.String:
		if !utf8.ValidString(text) {
			return errors.New("must be valid UTF-8")
		}
		f.SetString(text)
	case reflect.Bool:
		if text != "true" && text != "false" {
			return errors.New("must be true or false")
		}
		f.SetBool(text == "true")
	case reflect.Int, reflect.Int64:
		n, err := strconv.ParseInt(text, 10, f.Type().Bits())
		if err != nil {
			return errors.New("must be an integer")
		}
		f.SetInt(n)
	default:
		panic("unsupported parameter type " + f.Type().String()) // a test decodes every route's query
	}
	return nil
}
