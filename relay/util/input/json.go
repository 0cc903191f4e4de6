package input

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// FieldError is a mistake in a document. It never holds a value.
type FieldError struct {
	Line  int    // counted from 1; 0 if unknown
	Field string // the key, which may be unsafe to show; "" if unknown
	Text  string // names the field and the cause
}

func (e *FieldError) Error() string {
	if e.Line == 0 {
		return e.Text
	}
	return fmt.Sprintf("line %d: %s", e.Line, e.Text)
}

// BadField returns the error "FIELD PROBLEM" for a field of the JSON in file, with the
// field's line if it is there. Dots separate nested names.
func BadField(file []byte, field, problem string) error {
	text, e := Text(file), &FieldError{Field: field, Text: field + " " + problem}
	for d := jsontext.NewDecoder(bytes.NewReader(text)); e.Line == 0; {
		if _, err := d.ReadToken(); err != nil {
			break
		} else if string(d.StackPointer()) == "/"+strings.ReplaceAll(field, ".", "/") {
			e.Line = lineAt(text, d.InputOffset())
		}
	}
	return e
}

func lineAt(text []byte, offset int64) int {
	text = bytes.TrimRight(text, "\n")
	return 1 + bytes.Count(text[:min(int(offset), len(text))], []byte("\n"))
}

// keyWords matches the short words at the start of a key.
var keyWords = lazyregexp.New(`^\x{feff}?<*(?:(?:[A-Z]?[a-z]{1,13}(?:[A-Z][a-z]{2,12})?|[A-Z]{1,13}|(?i:s3|sha256))(?:[-_.]|$)){0,8}(?:[A-Za-z]{1,13}[ :=])?`)

// QuoteKey quotes a mistyped key as far as it consists of words. The rest may be a secret
// that a missing separator has made part of the key.
func QuoteKey(key string) string {
	if words := keyWords().FindString(key); words != key {
		key = words + "…"
	}
	return strconv.Quote(key)
}

// Scalar decodes a JSON string or number with parse, and other values as usual.
func Scalar[T any](parse func(string) (T, error)) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(d *jsontext.Decoder, to *T) error {
		if kind := d.PeekKind(); kind != '"' && kind != '0' {
			return errors.ErrUnsupported
		}
		token, err := d.ReadToken()
		if err != nil {
			return err
		}
		if *to, err = parse(token.String()); err != nil {
			return &FieldError{Text: err.Error()}
		}
		return nil
	})
}

// Scalars decodes booleans, integers and times with this package's parsers.
var Scalars = json.JoinUnmarshalers(Scalar(Bool), Scalar(Int), Scalar(Time), Scalar(func(s string) (int, error) {
	n, err := Int(s)
	if int64(int(n)) != n {
		return 0, strconv.ErrRange
	}
	return int(n), err
}))

// JSON decodes the [Text] of file into to, with [Scalars]. Its error is a *[FieldError].
func JSON(file []byte, to any, options ...json.Options) error {
	text := Text(file)
	err := json.Unmarshal(text, to, json.WithUnmarshalers(Scalars), json.JoinOptions(options...))
	if err == nil {
		return nil
	}
	// The library's own text is not used, because it quotes the document.
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return &FieldError{Line: lineAt(text, e.ByteOffset), Text: "invalid JSON" + explainSyntax(text, e)}
	}
	e, ok := errors.AsType[*json.SemanticError](err)
	if !ok || e.JSONPointer == "" {
		return &FieldError{Line: 1, Text: "expected an object of keys and values"}
	}
	field, _, _ := strings.Cut(string(e.JSONPointer[1:]), "/")
	return &FieldError{lineAt(text, e.ByteOffset), field, explainValue(e)}
}

func explainSyntax(text []byte, e *jsontext.SyntacticError) string {
	key := e.JSONPointer.LastToken()
	switch {
	case errors.Is(e, jsontext.ErrDuplicateName):
		return ": " + QuoteKey(key) + " is set twice"
	case !utf8.Valid(text):
		return ": save it as UTF-8"
	case bytes.HasPrefix(text, []byte("```")):
		return ": remove the Markdown fence"
	case errors.Is(e, io.ErrUnexpectedEOF):
		return ": it ends too early"
	case key != "":
		key = " at " + QuoteKey(key)
	}
	return key + ": check the commas, colons, brackets and double quotes, and remove any comment"
}

var listIndex = lazyregexp.New(`/\d+$`)

func explainValue(e *json.SemanticError) string {
	if errors.Is(e, json.ErrUnknownName) {
		return "unknown key " + QuoteKey(e.JSONPointer.LastToken())
	}
	problem := map[reflect.Kind]string{
		reflect.Int: "requires an integer", reflect.Int64: "requires an integer", reflect.Bool: "requires true or false",
		reflect.Slice: "requires a list", reflect.String: "requires a string; put numbers and booleans in quotes",
	}
	t := cmp.Or(e.GoType, reflect.TypeFor[any]())
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if cause, ok := errors.AsType[*FieldError](e); ok {
		problem[reflect.Struct] = "is invalid: " + cause.Text // a time
	}
	return fmt.Sprintf("%.60s %s", listIndex().ReplaceAllString(string(e.JSONPointer[1:]), ""), cmp.Or(problem[t.Kind()], "has the wrong type or format"))
}

// CountValues estimates the elements and members in the outermost depth levels of a JSON
// document, without allocating. For valid JSON the result is never too low.
func CountValues(doc []byte, depth int) (n int) {
	for i := 0; i < len(doc); i++ {
		switch doc[i] {
		case '"':
			for i++; i < len(doc) && doc[i] != '"'; i++ {
				if doc[i] == '\\' {
					i++
				}
			}
		case ']', '}':
			depth++
		case '[', '{':
			depth--
			fallthrough
		case ',':
			if depth >= 0 {
				n++
			}
		}
	}
	return n
}
