package devissuer

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of the issuer's admin commands.
var (
	ErrNotFound   = errors.New("not found")
	ErrRefused    = errors.New("refused")
	ErrBadCall    = errors.New("bad call")
	errNotRunning = errors.New("no issuer is running in this folder: start one with agentmbx accounts dev --dir DIR --relay URL")
)

// adminError wraps one of those errors with a message for the operator.
type adminError struct {
	kind error
	text string
}

func (e adminError) Error() string { return e.text }
func (e adminError) Unwrap() error { return e.kind }

// adminErrorKinds maps the codes in admin responses to errors.
var adminErrorKinds = map[string]error{"not_found": ErrNotFound, "refused": ErrRefused, "bad_call": ErrBadCall}

// approval is the body of a request to approve or deny a login.
type approval struct {
	Code    string `json:"code"`
	Account string `json:"account"`
	Org     string `json:"org"`
	Deny    bool   `json:"deny"`
}

// adminHandler serves the admin commands to clients that present token.
func (i *Issuer) adminHandler(token string) http.Handler {
	mux := http.NewServeMux()
	handleAdmin(mux, "POST /approve", func(_ context.Context, q approval) (any, error) {
		if q.Deny {
			return i.Deny(q.Code)
		}
		return i.Approve(q.Code, q.Account, q.Org)
	})
	handleAdmin(mux, "POST /hosts", func(context.Context, struct{}) (any, error) { return i.Hosts(), nil })
	handleAdmin(mux, "POST /rotate", func(_ context.Context, q struct {
		Drop bool `json:"drop"`
	}) (any, error) {
		return i.Rotate(q.Drop)
	})
	handleAdmin(mux, "POST /revoke", func(ctx context.Context, q struct {
		Who    string `json:"who"`
		Reason string `json:"reason"`
	}) (any, error) {
		return i.Revoke(ctx, q.Who, q.Reason)
	})
	want := []byte("Bearer " + token)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), want) != 1 {
			http.Error(w, "invalid admin token", http.StatusUnauthorized)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// handleAdmin registers an admin command with a JSON request and response.
func handleAdmin[Q any](mux *http.ServeMux, pattern string, f func(context.Context, Q) (any, error)) {
	mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		var q Q
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err == nil {
			err = wire.Decode(body, &q)
		}
		if err != nil {
			writeResponse(w, nil, refuse(http.StatusBadRequest, "bad_call", "invalid admin request: use the same agentmbx version as the running issuer"))
			return
		}
		v, err := f(r.Context(), q)
		if err == nil {
			writeResponse(w, v, nil)
			return
		}
		for code, kind := range adminErrorKinds {
			if errors.Is(err, kind) {
				writeResponse(w, nil, refuse(http.StatusConflict, code, "%s", err))
				return
			}
		}
		writeResponse(w, nil, refuse(http.StatusInternalServerError, codeServer, "%s", err))
	})
}

// adminEndpoint holds the URL and token for a running issuer's admin commands. Both change
// at each start.
type adminEndpoint struct {
	URL   string `json:"url"`
	Token string `json:"token"`
}

// Client sends admin commands to an issuer in another process.
type Client struct {
	endpoint adminEndpoint
	http     http.Client
}

// Dial returns a client for the issuer that is running in dir. If there is none, Dial or a
// later call returns errNotRunning.
func Dial(dir string) (*Client, error) {
	path := filepath.Join(dir, endpointFile)
	doc, err := readPrivate(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errNotRunning
	}
	if err != nil {
		return nil, err
	}
	c := &Client{http: http.Client{Timeout: pushTimeout + 10*time.Second}}
	if err := wire.Decode(doc, &c.endpoint); err != nil || c.endpoint.URL == "" || c.endpoint.Token == "" {
		return nil, fmt.Errorf("%s is damaged: restart the issuer", path)
	}
	return c, nil
}

// Approve calls [Issuer.Approve].
func (c *Client) Approve(ctx context.Context, code, account, org string) (l Login, err error) {
	return c.invoke[Login](ctx, "/approve", approval{Code: code, Account: account, Org: org})
}

// Deny calls [Issuer.Deny].
func (c *Client) Deny(ctx context.Context, code string) (l Login, err error) {
	return c.invoke[Login](ctx, "/approve", approval{Code: code, Deny: true})
}

// Hosts calls [Issuer.Hosts].
func (c *Client) Hosts(ctx context.Context) (hosts []Host, err error) {
	return c.invoke[[]Host](ctx, "/hosts", struct{}{})
}

// Rotate calls [Issuer.Rotate].
func (c *Client) Rotate(ctx context.Context, drop bool) (r Rotated, err error) {
	return c.invoke[Rotated](ctx, "/rotate", map[string]bool{"drop": drop})
}

// Revoke calls [Issuer.Revoke].
func (c *Client) Revoke(ctx context.Context, who, reason string) (r Revoked, err error) {
	return c.invoke[Revoked](ctx, "/revoke", map[string]string{"who": who, "reason": reason})
}

// invoke calls an admin endpoint and returns its decoded response.
func (c *Client) invoke[T any](ctx context.Context, path string, q any) (result T, err error) {
	err = c.postJSON(ctx, path, q, &result)
	return result, err
}

func (c *Client) postJSON(ctx context.Context, path string, q, to any) error {
	req, err := newJSONRequest(ctx, c.endpoint.URL+path, q)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+c.endpoint.Token)
	resp, err := c.http.Do(req)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return errNotRunning // a killed issuer leaves its endpoint file behind
	}
	defer resp.Body.Close()
	doc, err := io.ReadAll(io.LimitReader(resp.Body, maxStateFile))
	if err != nil {
		return fmt.Errorf("read the issuer's response: %w", err)
	}
	switch resp.StatusCode {
	case http.StatusOK:
		return wire.Decode(doc, to)
	case http.StatusUnauthorized, http.StatusNotFound:
		return errNotRunning // another program has its port now
	}
	var p oauthError
	if err := wire.Decode(doc, &p); err != nil || p.Text == "" {
		return errNotRunning
	}
	if kind, known := adminErrorKinds[p.Code]; known {
		return adminError{kind, p.Text}
	}
	return errors.New(p.Text)
}
