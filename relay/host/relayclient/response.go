package relayclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/outbound"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// badResponse is an answer that the protocol does not allow. why is a fixed text.
func badResponse(why string) error { return fmt.Errorf("%w: %s", ErrBadAnswer, why) }

var (
	errTooLarge = badResponse("too large")
	errMembers  = badResponse("a field is missing or has the wrong type")
)

// wrapError puts the call's name before an error.
func (q *request) wrapError(err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", q.operation, err)
	}
	return nil
}

// decode reads a strict document. Unknown members are ignored.
func decode(body []byte, into any) error {
	switch err := wire.Decode(body, into); {
	case errors.Is(err, wire.ErrNotJSON):
		return fmt.Errorf("%w: %w", ErrBadAnswer, err) // holds nothing of the body
	case err != nil:
		return errMembers
	}
	return nil
}

// maxInteger is the largest integer that every JSON reader reads exactly.
const maxInteger = 1<<53 - 1

// validCounts reports whether each is there and is a count or a sequence number.
func validCounts(ns ...*int64) bool {
	for _, n := range ns {
		if n == nil || *n < 0 || *n > maxInteger {
			return false
		}
	}
	return true
}

// isLabel reports whether s is a name that an answer may carry: kept, compared,
// sent back, and shown to people.
func isLabel(s *string) bool {
	return s != nil && *s != "" && *s == printable(*s)
}

// stringOrEmpty is a member that may be absent.
func stringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// valueOrNil is a member that may be absent or null.
func valueOrNil(v jsontext.Value) jsontext.Value {
	if string(v) == "null" {
		return nil
	}
	return v
}

// parseOK reads {"ok":true}.
func parseOK(body []byte) error {
	var a struct {
		OK *bool `json:"ok"`
	}
	if err := decode(body, &a); err != nil {
		return err
	}
	if a.OK == nil || !*a.OK {
		return errMembers
	}
	return nil
}

// Error is a line for people.
func (e *StatusError) Error() string {
	b := append([]byte("the relay returned "), strconv.Itoa(e.Status)...)
	if e.Code != "" {
		b = append(append(b, ' '), e.Code...)
	}
	switch text := http.StatusText(e.Status); {
	case e.Reason != "":
		b = append(append(b, ": "...), e.Reason...)
	case e.Status/100 == 3:
		b = append(b, ": redirects are not followed: use the relay's final URL"...)
	case text != "":
		b = append(append(b, ": "...), text...)
	}
	return string(b)
}

// statusError is the error of an answer with another status. Its body is read for
// what it may say, member by member: a proxy's page has nothing to say.
func (q *request) statusError(a response) error {
	e := &StatusError{Status: a.status, Date: a.date}
	var m struct {
		Error jsontext.Value `json:"error"`
		Code  jsontext.Value `json:"code"`
		Check jsontext.Value `json:"reason"`
		Epoch jsontext.Value `json:"epoch"`
		Head  jsontext.Value `json:"head_seq"`
	}
	if wire.Decode(a.body, &m) == nil {
		e.Reason = q.redactSecret(printable(jsonString(m.Error)))
		if s := jsonString(m.Code); validCode(s) && q.redactSecret(s) == s {
			e.Code = s
		}
		if s := jsonString(m.Check); validCode(s) && q.redactSecret(s) == s {
			e.ReasonCode = s
		}
		if s := jsonString(m.Epoch); isLabel(&s) && q.redactSecret(s) == s {
			e.Epoch = s
		}
		if n, ok := jsonInteger(m.Head); ok && n > 0 {
			e.Head = n
		}
	} else if a.status == http.StatusBadRequest && bytes.Contains(a.body, []byte("HTTP request")) && bytes.Contains(a.body, []byte("HTTPS")) {
		e.Reason = "this port serves HTTPS" // the page that Go and nginx send for plain HTTP
	} else {
		e.Reason = a.hint
	}
	return q.wrapError(e)
}

func validCode(s string) bool {
	return len(s) <= 64 && strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") == ""
}

// jsonString reads a string, "" for anything else. The document around it is strict.
func jsonString(v jsontext.Value) string {
	if v.Kind() != '"' {
		return ""
	}
	b, _ := jsontext.AppendUnquote(nil, v) // fails only for a lone surrogate, which becomes U+FFFD
	return string(b)
}

// jsonInteger reads a number without a fraction, one that is too far out as the
// last that every reader reads exactly. The document around it is strict.
func jsonInteger(v jsontext.Value) (int64, bool) {
	if v.Kind() != '0' {
		return 0, false
	}
	f, err := strconv.ParseFloat(string(v), 64)
	if err != nil {
		return 0, false
	}
	n := int64(max(-maxInteger, min(f, maxInteger)))
	return n, float64(n) == f || n == maxInteger || n == -maxInteger
}

// unreachableError is the error of a call without an answer.
func (q *request) unreachableError(ctx context.Context, err error) error {
	if ended := ctx.Err(); ended != nil {
		if cause := context.Cause(ctx); errors.Is(cause, context.DeadlineExceeded) {
			ended = cause
		}
		return fmt.Errorf("%s: %w: %w", q.operation, ErrUnreachable, ended)
	}
	if proxyErr := outbound.Failure(err); proxyErr != nil {
		return fmt.Errorf("%s: %w: %w", q.operation, ErrUnreachable, proxyErr)
	}
	// Not wrapped: its text may quote what came back, at any length.
	return fmt.Errorf("%s: %w: %s", q.operation, ErrUnreachable, q.redactSecret(printable(err.Error())))
}

// redactSecret is s unless it repeats a piece of the call's secret.
func (q *request) redactSecret(s string) string {
	const piece = 12
	for i := 0; i+piece <= len(s) && len(q.secret) > 0; i++ {
		if bytes.Contains(q.secret, []byte(s[i:i+piece])) {
			return "(text withheld because it contains a credential)"
		}
	}
	return s
}

// maxShownChars is how many characters of an answer a person is shown.
const maxShownChars = 200

// printable makes text from the relay short and safe to print.
func printable(s string) string { return display.Label(s, maxShownChars, unicode.ReplacementChar) }
