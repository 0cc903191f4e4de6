package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// badResponse returns an ErrBadResponse. why must not quote the response.
func badResponse(why string) error { return fmt.Errorf("%w: %s", ErrBadResponse, why) }

var (
	errTooLarge = badResponse("too large")
	errMembers  = badResponse("a field is missing or has the wrong type")
)

// wrapError prefixes err, if it is not nil, with the request's operation.
func (r *request) wrapError(err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", r.operation, err)
	}
	return nil
}

// decode parses strict JSON and ignores unknown members.
func decode(body []byte, into any) error {
	switch err := wire.Decode(body, into); {
	case errors.Is(err, wire.ErrNotJSON):
		return fmt.Errorf("%w: %w", ErrBadResponse, err) // err never quotes the body
	case err != nil:
		return errMembers
	}
	return nil
}

// maxInteger is the largest integer that every JSON reader reads exactly.
const maxInteger = 1<<53 - 1

// validCounts reports whether each number is present and between 0 and maxInteger.
func validCounts(ns ...*int64) bool {
	for _, n := range ns {
		if n == nil || *n < 0 || *n > maxInteger {
			return false
		}
	}
	return true
}

// isLabel reports whether s is present, non-empty, short and printable, so that it is safe
// to store, send back and display.
func isLabel(s *string) bool {
	return s != nil && *s != "" && *s == printable(*s)
}

// stringOrEmpty returns *s, or "" if the member is absent.
func stringOrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// valueOrNil returns v, or nil if the member is absent or null.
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

// Error returns a one-line description of the response.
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

// statusError converts an error response to a *StatusError. It keeps each valid member of
// the body and tolerates any other body, such as a proxy's error page.
func (r *request) statusError(a response) error {
	e := &StatusError{Status: a.status, Date: a.date, RetryAfter: a.retryAfter()}
	var m struct {
		Error jsontext.Value `json:"error"`
		Code  jsontext.Value `json:"code"`
		Check jsontext.Value `json:"reason"`
		Epoch jsontext.Value `json:"epoch"`
		Head  jsontext.Value `json:"head_seq"`
		By    jsontext.Value `json:"denied_by"`
	}
	if wire.Decode(a.body, &m) == nil {
		e.Reason = r.redactSecret(printable(JSONString(m.Error)))
		e.ByIssuer = JSONString(m.By) == "issuer"
		if s := JSONString(m.Code); validCode(s) && r.redactSecret(s) == s {
			e.Code = s
		}
		if s := JSONString(m.Check); validCode(s) && r.redactSecret(s) == s {
			e.ReasonCode = s
		}
		if s := JSONString(m.Epoch); isLabel(&s) && r.redactSecret(s) == s {
			e.Epoch = s
		}
		if n, ok := jsonInteger(m.Head); ok && n > 0 {
			e.Head = n
		}
	} else if a.status == http.StatusBadRequest && bytes.Contains(a.body, []byte("HTTP request")) && bytes.Contains(a.body, []byte("HTTPS")) {
		e.Reason, e.NeedsHTTPS = "this port serves HTTPS", true // the page that Go and nginx send for plain HTTP
	} else {
		e.Reason, e.MaybeProxy = a.hint, a.hint != ""
	}
	return r.wrapError(e)
}

// retryAfter parses the Retry-After header, which has seconds or a date. It returns 0 for anything else.
func (a response) retryAfter() time.Duration {
	if seconds, err := strconv.ParseUint(a.retry, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(a.retry); err == nil && !a.date.IsZero() {
		return max(at.Sub(a.date), 0)
	}
	return 0
}

func validCode(s string) bool {
	return len(s) <= 64 && strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") == ""
}

// JSONString returns the value of a JSON string, or "" for any other type. v must be valid JSON.
func JSONString(v jsontext.Value) string {
	if v.Kind() != '"' {
		return ""
	}
	b, _ := jsontext.AppendUnquote(nil, v) // fails only for a lone surrogate, which becomes U+FFFD
	return string(b)
}

// jsonTag returns the value of a JSON string that is safe to store and to send back, or else "".
func jsonTag(v jsontext.Value) string {
	if s := JSONString(v); isLabel(&s) && !strings.Contains(s, " ") {
		return s
	}
	return ""
}

// jsonInteger returns the value of a whole JSON number, clamped to ±maxInteger. v must be
// valid JSON.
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

// unreachableError returns the error for a request that got no response.
func (r *request) unreachableError(ctx context.Context, err error) error {
	if ended := ctx.Err(); ended != nil {
		if cause := context.Cause(ctx); errors.Is(cause, context.DeadlineExceeded) {
			ended = cause
		}
		return fmt.Errorf("%s: %w: %w", r.operation, ErrUnreachable, ended)
	}
	if proxyErr := netutil.ProxyFailure(err); proxyErr != nil {
		return fmt.Errorf("%s: %w: %w", r.operation, ErrUnreachable, proxyErr)
	}
	cause := &connectionError{text: r.redactSecret(printable(err.Error()))}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		cause.tls = e
	} else if e, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		cause.tls = e
	}
	return fmt.Errorf("%s: %w: %w", r.operation, ErrUnreachable, cause)
}

// connectionError replaces a transport's error, whose message may quote any amount of the
// response. It keeps only a TLS error for callers to inspect.
type connectionError struct {
	text string
	tls  error
}

func (e *connectionError) Error() string { return e.text }
func (e *connectionError) Unwrap() error { return e.tls }

// redactSecret returns s, or a placeholder if s contains part of the request's secret.
func (r *request) redactSecret(s string) string {
	const piece = 12
	for i := 0; i+piece <= len(s) && len(r.secret) > 0; i++ {
		if bytes.Contains(r.secret, []byte(s[i:i+piece])) {
			return "(text withheld because it contains a credential)"
		}
	}
	return s
}

// maxShownChars limits the length of the relay's text in messages.
const maxShownChars = 200

// printable makes text from the relay short and safe to print.
func printable(s string) string { return display.Label(s, maxShownChars, unicode.ReplacementChar) }
