package devissuer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/url"

	"github.com/agentmbx/agentmbx/relay/wire"
)

const maxBody = 16 << 10

// oauthError is an error response in the format of RFC 6749 §5.2.
type oauthError struct {
	status int
	Code   string `json:"error"`
	Text   string `json:"error_description,omitempty"`
}

func (e *oauthError) Error() string { return e.Code + ": " + e.Text }

// Error codes from RFC 6749, 6750, 8628, 8707 and 9449.
const (
	codeRequest     = "invalid_request"
	codeClient      = "invalid_client"
	codeGrant       = "invalid_grant"
	codeGrantType   = "unsupported_grant_type"
	codeTarget      = "invalid_target"
	codeToken       = "invalid_token"
	codeProof       = "invalid_dpop_proof"
	codePending     = "authorization_pending"
	codeSlowDown    = "slow_down"
	codeDenied      = "access_denied"
	codeExpired     = "expired_token"
	codeUnavailable = "temporarily_unavailable"
	codeServer      = "server_error"
)

func refuse(status int, code, format string, a ...any) error {
	return &oauthError{status, code, fmt.Sprintf(format, a...)}
}

var errInternal = refuse(http.StatusInternalServerError, codeServer, "internal error: see the issuer's log")

func badRequest(format string, a ...any) error {
	return refuse(http.StatusBadRequest, codeRequest, format, a...)
}

// jsonHandler handles a request and returns the value to send as JSON.
type jsonHandler func(r *request) (any, error)

// request is a request whose body was read.
type request struct {
	*http.Request
	body []byte
}

func (i *Issuer) newMux() *http.ServeMux {
	mux := http.NewServeMux()
	for pattern, f := range map[string]jsonHandler{
		"POST /device/code":                  i.handleDeviceCode,
		"POST /device/token":                 i.handleDeviceToken,
		"POST /v1/host/enrolments/challenge": i.withSession(i.handleChallenge),
		"POST /v1/host/enrolments":           i.withSession(i.handleEnrol),
		"POST /revoke-session":               i.withSession(i.handleRevokeSession),
		"POST /token":                        i.handleToken,
		"GET /healthz":                       func(*request) (any, error) { return map[string]bool{"ok": true}, nil },
	} {
		mux.HandleFunc(pattern, i.serveJSON(f))
	}
	mux.HandleFunc("GET /.well-known/jwks.json", i.serveKeySet)
	mux.HandleFunc("GET /deny.jwt", i.serveDenials)
	mux.HandleFunc("GET /device", i.servePage)
	return mux
}

// ServeHTTP serves the issuer's public endpoints.
func (i *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	allowed := i.requestRates.Allow(clientAddress(r), i.options.Now())
	i.mu.Unlock()
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if !allowed {
		w.Header().Set("Retry-After", "60")
		writeResponse(w, nil, refuse(http.StatusTooManyRequests, codeUnavailable, "more than %d requests a minute: try again in a minute", callsPerMinute))
		return
	}
	i.mux.ServeHTTP(w, r)
}

// clientAddress returns the client's IP address, for rate limits.
func clientAddress(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr
	}
	return host
}

func (i *Issuer) serveJSON(f jsonHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		switch {
		case errors.As(err, new(*http.MaxBytesError)):
			writeResponse(w, nil, refuse(http.StatusRequestEntityTooLarge, codeRequest, "the request body is over %d bytes", maxBody))
			return
		case err != nil:
			writeResponse(w, nil, badRequest("the request body is incomplete"))
			return
		}
		v, err := f(&request{r, body})
		if err != nil && !errors.As(err, new(*oauthError)) {
			i.options.Log.Error("request failed", "path", r.URL.Path, "err", err)
			err = errInternal
		}
		writeResponse(w, v, err)
	}
}

// writeResponse writes v as JSON, or err if it is an *oauthError.
func writeResponse(w http.ResponseWriter, v any, err error) {
	status := http.StatusOK
	if p, ok := errors.AsType[*oauthError](err); ok {
		v, status = p, p.status
		if p.Code == codeToken {
			w.Header().Set("WWW-Authenticate", `Bearer error="invalid_token"`)
		}
	}
	doc, err := json.Marshal(v)
	if err != nil {
		doc, status = []byte(`{"error":"server_error"}`), http.StatusInternalServerError
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(append(doc, '\n')) // fails only if the client has disconnected
}

func (r *request) decodeJSON(to any) error {
	if err := wire.Decode(r.body, to); err != nil {
		return badRequest("the body must be one JSON object with fields of the documented types")
	}
	return nil
}

// parseForm parses a form-encoded body. It rejects repeated parameters, as RFC 6749 §3.2
// requires.
func (r *request) parseForm() (map[string]string, error) {
	v, err := url.ParseQuery(string(r.body))
	if err != nil {
		return nil, badRequest("the body must be form-encoded")
	}
	form := map[string]string{}
	for name, values := range v {
		if len(values) != 1 {
			return nil, badRequest("%.40q appears twice", name)
		}
		form[name] = values[0]
	}
	return form, nil
}

// parseFormOrJSON parses a form-encoded body or a JSON object of strings.
func (r *request) parseFormOrJSON() (map[string]string, error) {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if kind == "application/json" {
		v := map[string]string{}
		err := r.decodeJSON(&v)
		return v, err
	}
	return r.parseForm()
}

func (i *Issuer) serveKeySet(w http.ResponseWriter, _ *http.Request) {
	doc, err := i.keySet()
	if err != nil {
		i.options.Log.Error("could not encode the key set", "err", err)
		writeResponse(w, nil, errInternal)
		return
	}
	w.Header().Set("Content-Type", "application/jwk-set+json")
	w.Header().Set("Cache-Control", "no-cache")
	_, _ = w.Write(doc)
}

// newJSONRequest returns a POST request whose body is v as JSON.
func newJSONRequest(ctx context.Context, url string, v any) (*http.Request, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
}
