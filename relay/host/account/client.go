package account

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	maxResponseBytes = 64 << 10
	maxNonceBytes    = 2 << 10
	requestTimeout   = 15 * time.Second
	maxSkew          = time.Minute // between the issuer's clock and this host's
)

// IssuerError is an error response from an issuer.
type IssuerError struct {
	What   string // the operation that failed
	Status int
	Code   string        // the OAuth error code, or ""
	Text   string        // the issuer's description, safe to print
	Skew   time.Duration // how far the issuer's clock is ahead of this host's
}

func (e *IssuerError) Error() string {
	s := e.What + ": the issuer returned " + strconv.Itoa(e.Status)
	if e.Code != "" {
		s += " " + e.Code
	}
	switch {
	case e.Status/100 == 3:
		s += ": redirects are not followed: use the issuer's final URL"
	case e.Text != "":
		s += ": " + e.Text
	case http.StatusText(e.Status) != "" && e.Code == "":
		s += ": " + http.StatusText(e.Status)
	}
	if e.Skew.Abs() > maxSkew {
		direction := "behind"
		if e.Skew < 0 {
			direction = "ahead of"
		}
		s += fmt.Sprintf("; this host's clock is %s %s the issuer's: correct the clock that is wrong", e.Skew.Abs().Round(time.Second), direction)
	}
	return s
}

// issuerError returns the error response in err, or the zero value if it has none.
func issuerError(err error) IssuerError {
	if e, ok := errors.AsType[*IssuerError](err); ok {
		return *e
	}
	return IssuerError{}
}

// errUnreachable means that no response arrived. A retry may succeed.
var errUnreachable = errors.New("cannot reach the issuer")

// issuerClient sends requests to an issuer, one at a time.
type issuerClient struct {
	transport http.RoundTripper
	now       func() time.Time

	// The latest DPoP-Nonce header, and the URL that returned it.
	nonce, nonceURL string
}

func newIssuerClient(t http.RoundTripper, now func() time.Time) *issuerClient {
	c := &issuerClient{transport: t, now: now}
	if c.transport == nil {
		c.transport = client.NewTransport()
	}
	if c.now == nil {
		c.now = time.Now
	}
	return c
}

func (c *issuerClient) close() {
	if t, ok := c.transport.(*http.Transport); ok {
		t.CloseIdleConnections()
	}
}

// request is a POST to an issuer.
type request struct {
	operation, url string
	form           url.Values // OAuth parameters
	asJSON         bool       // send form as a JSON object
	body           []byte     // a JSON body, used if form is nil
	bearer         string
	proof          string // the DPoP header
}

// encodeBody returns the request's content type and body.
func (r request) encodeBody() (contentType string, body []byte) {
	switch {
	case r.form == nil:
		return "application/json", r.body
	case !r.asJSON:
		return "application/x-www-form-urlencoded", []byte(r.form.Encode())
	}
	fields := map[string]string{}
	for name := range r.form {
		fields[name] = r.form.Get(name)
	}
	body, _ = json.Marshal(fields) // strings always encode
	return "application/json", body
}

// redactSecrets returns s, unless it repeats part of a credential in the request.
func (r request) redactSecrets(s string) string {
	const piece = 16
	secrets := strings.Join([]string{r.bearer, r.proof, r.form.Get("device_code"), r.form.Get("client_assertion")}, "\n")
	for i := 0; i+piece <= len(s); i++ {
		if strings.Contains(secrets, s[i:i+piece]) {
			return "(text withheld because it contains a credential)"
		}
	}
	return s
}

// formOrJSON calls send for a form, which OAuth specifies, and again for JSON if the
// issuer did not understand the form. Better Auth's /device/token accepts only JSON.
// It reports whether the result is that of the JSON request.
func formOrJSON(send func(asJSON bool) ([]byte, error)) (body []byte, usedJSON bool, err error) {
	body, formErr := send(false)
	if !notUnderstood(formErr) {
		return body, false, formErr
	}
	body, err = send(true)
	// If JSON is no better, the response to the form names the real problem.
	if issuerError(formErr).Status != http.StatusUnsupportedMediaType &&
		(notUnderstood(err) || issuerError(err).Code == "unsupported_grant_type") {
		return nil, false, formErr
	}
	return body, true, err
}

// notUnderstood reports whether the issuer may have rejected a body's encoding.
func notUnderstood(err error) bool {
	e := issuerError(err)
	if e.Status == http.StatusBadRequest {
		return e.Code == "" || e.Code == "invalid_request"
	}
	return e.Status == http.StatusUnsupportedMediaType
}

// postJSON posts v as JSON with a session's bearer token.
func (c *issuerClient) postJSON(ctx context.Context, what, to, bearer string, v any) ([]byte, error) {
	doc, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	return c.sendRequest(ctx, request{operation: what, url: to, body: doc, bearer: bearer})
}

// sendRequest makes one request. Its errors contain none of the request's credentials.
func (c *issuerClient) sendRequest(parent context.Context, call request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(parent, timeouts.Of(requestTimeout))
	defer cancel()
	contentType, doc := call.encodeBody()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, call.url, bytes.NewReader(doc))
	if err != nil {
		return nil, fmt.Errorf("%s: invalid URL", call.operation) // not reached: every URL was parsed
	}
	r.Header.Set("Content-Type", contentType)
	r.Header.Set("Accept", "application/json")
	r.Header.Set("User-Agent", "agentmbx")
	if call.bearer != "" {
		r.Header.Set("Authorization", "Bearer "+call.bearer)
	}
	if call.proof != "" {
		r.Header.Set("DPoP", call.proof)
	}
	// Use the transport directly, because an http.Client would follow redirects and put the
	// URL into its errors.
	res, err := c.transport.RoundTrip(r)
	var body []byte
	if err == nil {
		defer res.Body.Close()
		if err := netutil.CheckCloudflare(res); err != nil {
			return nil, fmt.Errorf("%s: %w: %w", call.operation, errUnreachable, err)
		}
		body, err = io.ReadAll(io.LimitReader(res.Body, maxResponseBytes+1))
		if nonce := res.Header.Get("DPoP-Nonce"); nonce != "" && len(nonce) <= maxNonceBytes {
			c.nonce, c.nonceURL = nonce, call.url
		}
	}
	switch {
	case parent.Err() != nil:
		return nil, fmt.Errorf("%s: %w", call.operation, parent.Err())
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%s: %w: no response within %s", call.operation, errUnreachable, requestTimeout)
	case netutil.ProxyFailure(err) != nil:
		return nil, fmt.Errorf("%s: %w: %w", call.operation, errUnreachable, netutil.ProxyFailure(err))
	case err != nil:
		return nil, fmt.Errorf("%s: %w: %s", call.operation, errUnreachable, call.redactSecrets(sanitise(err.Error())))
	case res.StatusCode/100 != 2:
		return nil, c.responseError(call, res, body)
	case len(body) > maxResponseBytes:
		return nil, fmt.Errorf("%s: the response is over %d bytes: check the issuer's URL", call.operation, maxResponseBytes)
	}
	return body, nil
}

// responseError reads an error response: OAuth's, or Better Auth's {"message": …}.
func (c *issuerClient) responseError(r request, res *http.Response, body []byte) error {
	e := &IssuerError{What: r.operation, Status: res.StatusCode}
	if date, err := http.ParseTime(res.Header.Get("Date")); err == nil {
		e.Skew = date.Sub(c.now())
	}
	var m struct {
		Error       jsontext.Value `json:"error"`
		Description jsontext.Value `json:"error_description"`
		Message     jsontext.Value `json:"message"`
	}
	if wire.Decode(body, &m) != nil {
		return e
	}
	code := client.JSONString(m.Error)
	if validCode(code) {
		e.Code, code = r.redactSecrets(code), ""
	}
	e.Text = r.redactSecrets(sanitise(cmp.Or(client.JSONString(m.Description), code, client.JSONString(m.Message))))
	return e
}

// validCode reports whether s is short and looks like an RFC 6749 error code.
func validCode(s string) bool {
	return len(s) <= 64 && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz_-") == ""
}

var errBadResponse = errors.New("the response is not in the expected format: check the issuer's URL")

// jsonNumber returns a JSON number as an integer. It returns 0 for any other type and for a
// magnitude above 2^53.
func jsonNumber(v jsontext.Value) int64 {
	f, err := strconv.ParseFloat(string(v), 64)
	if v.Kind() != '0' || err != nil || f < -(1<<53) || f > 1<<53 {
		return 0
	}
	return int64(f)
}

// parseAccessToken reads an OAuth token response. The token's type must be absent or one of
// types. If only the type is wrong, the token is returned with the error.
func parseAccessToken(what string, body []byte, types ...string) (string, error) {
	var a struct {
		Token jsontext.Value `json:"access_token"`
		Type  jsontext.Value `json:"token_type"`
	}
	if err := wire.Decode(body, &a); err != nil {
		return "", fmt.Errorf("%s: %w", what, errBadResponse)
	}
	token, kind := client.JSONString(a.Token), client.JSONString(a.Type)
	if err := checkToken(token); err != nil {
		return "", fmt.Errorf("%s: %w", what, err)
	}
	if kind != "" && !slices.ContainsFunc(types, func(t string) bool { return strings.EqualFold(t, kind) }) {
		return token, fmt.Errorf("%s: unsupported token_type: the issuer must return %s", what, strings.Join(types, " or "))
	}
	return token, nil
}
