package sink

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// newHTTPClient returns a client that follows no redirects, which would forward the password.
func newHTTPClient() *http.Client {
	return &http.Client{
		Transport: netutil.Transport(&http.Transport{
			DialContext:         (&net.Dialer{Timeout: 10 * time.Second}).DialContext,
			TLSHandshakeTimeout: 10 * time.Second,
			TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
			MaxIdleConnsPerHost: 2,
			IdleConnTimeout:     5 * time.Second,
		}),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// maxResponse limits how much of a response is read. The longest describes a table.
const maxResponse = 1 << 20

var errNotClickHouse = errors.New("the response did not come from ClickHouse: check the host and port of its HTTP interface")

// exec runs a statement that has no result. data holds the rows of an insert.
func (c *ClickHouse) exec(ctx context.Context, settings url.Values, statement string, data []byte) error {
	result, err := c.query(ctx, settings, statement, data)
	if err == nil && strings.TrimSpace(result) != "" {
		return errNotClickHouse
	}
	return err
}

// query runs a statement and returns its result.
func (c *ClickHouse) query(ctx context.Context, settings url.Values, statement string, data []byte) (string, error) {
	// With wait_end_of_query the server sends its status after the statement has finished.
	q := url.Values{"query": {statement}, "wait_end_of_query": {"1"}}
	maps.Copy(q, settings)
	if c.database != "" {
		q.Set("database", c.database)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.address+"?"+q.Encode(), bytes.NewReader(data)) // a GET is read-only
	if err != nil {
		return "", errClickHouseDSN
	}
	req.Header["Idempotency-Key"] = []string{} // not sent, but lets net/http retry on a connection that the server has just closed
	login := c
	if c.currentDSN != nil {
		if login, err = NewClickHouse((*c.currentDSN)()); err != nil {
			return "", err
		}
	}
	if login.user != "" {
		req.Header.Set("X-ClickHouse-User", login.user)
		req.Header.Set("X-ClickHouse-Key", login.password)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return "", fmt.Errorf("no response from ClickHouse: %w", withoutAddress(err))
	}
	defer resp.Body.Close()
	body, readErr := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	// A server that fails after its header sends the error and then breaks the connection.
	if err := responseError(resp, body); err != nil {
		if code := errorCode(err); code == codeUnknownTable || code == codeUnknownSetting || code == codeSettingConstraint {
			c.server.Store(nil) // the next call sets the server up again
		} else if hint := netutil.ProxyHint(resp); code == 0 && hint != "" {
			err = fmt.Errorf("%w; %s", err, hint)
		}
		return "", err
	}
	if readErr != nil {
		return "", fmt.Errorf("incomplete response from ClickHouse: %w", withoutAddress(readErr))
	}
	return string(body), nil
}

// ClickHouse's error codes.
const (
	codeUnknownTable      = 60
	codeUnknownSetting    = 115
	codeSettingConstraint = 452
	codeAccessDenied      = 497
)

// exception matches the code of an error in a response: "Code: 27, e.displayText() = …",
// or in newer versions "Code: 27. DB::Exception: …".
var exception = lazyregexp.New(`(?m)^Code: (\d{1,5})[.,]`)

// responseError returns the error that a response reports, if any. After status 200, an
// error can still follow in a header or in the body. The server's message is left out
// because it quotes the data.
func responseError(resp *http.Response, body []byte) error {
	code := resp.Header.Get("X-ClickHouse-Exception-Code")
	if m := exception().FindSubmatch(body); m != nil && code == "" {
		code = string(m[1])
	}
	if n, err := strconv.Atoi(code); err == nil && n > 0 {
		return &clickHouseError{Status: resp.StatusCode, Code: n}
	}
	if resp.StatusCode != http.StatusOK {
		return &clickHouseError{Status: resp.StatusCode}
	}
	return nil
}

// clickHouseError is an error response from ClickHouse, or from a proxy in front of it.
type clickHouseError struct {
	Status int // HTTP status
	Code   int // ClickHouse's error code, or 0 if the response has none
}

const (
	adviceColumns  = "a table or a view that depends on it lacks a column; restore the column"
	adviceSettings = "the user's permission to change settings has changed; the next attempt checks them again"
)

// misconfigurations explains the errors about the schema and about settings.
var misconfigurations = map[int]string{
	8:                     adviceColumns,
	10:                    adviceColumns,
	16:                    adviceColumns,
	47:                    adviceColumns,
	codeUnknownTable:      "a table is missing; the next attempt creates it empty, so replay its events",
	codeUnknownSetting:    adviceSettings,
	codeSettingConstraint: adviceSettings,
}

// advice explains the other errors that an operator can act on.
var advice = map[int]string{
	62:  "syntax error; check that the server is version 18.16 or newer",
	81:  "the database does not exist; create it",
	164: "the user is read-only; use one with readonly=0",
	192: "unknown user; check the user name in the URL",
	193: "wrong password; check the password in the URL",
	194: "a password is required; add it to the URL",
	195: "the user may not connect from this IP address; allow it on the server",
	241: "the server is out of memory; raise its limit or send smaller batches",
	243: "the server's disk is full; free some space",
	252: "the table has too many parts; inserts resume when the server has merged them",
	291: "the user may not use the database; grant access to it",
	497: "the user lacks a privilege; grant CREATE TABLE, CREATE VIEW, DROP VIEW, INSERT and SELECT on the database",
	516: "wrong user name or password; check them in the URL",
}

// dataErrors are the codes for a value that cannot be parsed, is out of range, or fails a
// constraint or an expression that the operator added to the table.
var dataErrors = []int{6, 25, 26, 27, 36, 38, 41, 69, 72, 131, 321, 376, 395, 469, 691}

// rejectsData reports whether the error is about the rows that were sent, so that a smaller
// batch, or one without a faulty row, may succeed.
func (e *clickHouseError) rejectsData() bool {
	return e.Status == http.StatusRequestEntityTooLarge || slices.Contains(dataErrors, e.Code)
}

// Is matches [evidence.ErrSinkMisconfigured] for errors about the schema or about settings.
func (e *clickHouseError) Is(target error) bool {
	return target == evidence.ErrSinkMisconfigured && misconfigurations[e.Code] != ""
}

func (e *clickHouseError) Error() string {
	text := fmt.Sprintf("ClickHouse returned HTTP %d", e.Status)
	if e.Code > 0 {
		text += fmt.Sprintf(", code %d", e.Code)
	}
	switch known := cmp.Or(misconfigurations[e.Code], advice[e.Code]); {
	case known != "":
		return text + ": " + known
	case e.Status == http.StatusProxyAuthRequired:
		return text + ": check the user name and password in the proxy variable"
	case e.Status == http.StatusRequestEntityTooLarge:
		return text + ": the request is too large; raise the limit of the server or its proxy"
	case e.rejectsData():
		return text + ": the table rejected a value; check its constraints and added columns"
	}
	return text + ": see the log of the server or its proxy"
}

// withoutAddress returns the cause of a network error without any part of the DSN.
func withoutAddress(err error) error {
	var number syscall.Errno
	var op *net.OpError
	var u *url.Error
	switch {
	case errors.Is(err, context.Canceled):
		return context.Canceled
	case netutil.ProxyFailure(err) != nil:
		return netutil.ProxyFailure(err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return context.DeadlineExceeded
	case errors.As(err, new(*net.DNSError)):
		return errors.New("cannot resolve its host name; check the URL")
	case errors.As(err, &number):
		return number
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errors.New("its TLS certificate is not trusted; check the host name, or set SSL_CERT_FILE to its CA")
	case errors.As(err, &op):
		return fmt.Errorf("%s: %w", op.Op, op.Err)
	case errors.As(err, &u):
		return u.Err
	}
	return err
}
