package api

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// route describes one call for both the client and the server. A read is a GET with its
// arguments in the query. A write is a POST of one JSON object.
type route[Q, A any] struct {
	call      string // the name of the method
	method    string // http.MethodGet or http.MethodPost
	path      string
	bodyLimit int64
	noTimeout bool // the client waits for as long as the call takes
	secret    bool // the response may contain a secret
	serve     func(admin.API, context.Context, Q) (A, error)

	checkRemote func(Q) error // refuses what a write may ask only on the socket; may be nil
}

// endpoint is the server's side of a route of any type.
type endpoint interface {
	callName() string
	hasSecret() bool
	// handleRequest decodes a request, prefixes its actor with from, and calls s. from is ""
	// only for a caller on this machine.
	handleRequest(w http.ResponseWriter, r *http.Request, s admin.API, from string) (any, error)
}

// endpoints holds every route by "METHOD path". It does not change after initialisation.
var endpoints = map[string]endpoint{}

const (
	maxBody = 64 << 10
	// maxItemsBody fits relay.MaxItems of the longest IDs, with every character escaped.
	maxItemsBody = 2 << 20
	// maxBodyValues limits what a body decodes to.
	maxBodyValues = 20_000
)

// readRoute registers the route of a call that read-only callers may use.
func readRoute[Q, A any](call, path string, read func(admin.APIReader, context.Context, Q) (A, error)) *route[Q, A] {
	return newRoute(call, http.MethodGet, path, func(s admin.API, ctx context.Context, q Q) (A, error) { return read(s, ctx, q) })
}

// writeRoute registers the route of a call that requires full access.
func writeRoute[Q, A any](call, path string, write func(admin.APIWriter, context.Context, Q) (A, error)) *route[Q, A] {
	return newRoute(call, http.MethodPost, path, func(s admin.API, ctx context.Context, q Q) (A, error) { return write(s, ctx, q) })
}

func newRoute[Q, A any](call, method, path string, serve func(admin.API, context.Context, Q) (A, error)) *route[Q, A] {
	rt := &route[Q, A]{call: call, method: method, path: path, bodyLimit: maxBody, serve: serve}
	endpoints[method+" "+path] = rt
	return rt
}

func (rt *route[Q, A]) withBodyLimit(n int64) *route[Q, A] {
	rt.bodyLimit = n
	return rt
}

func (rt *route[Q, A]) withoutTimeout() *route[Q, A] {
	rt.noTimeout = true
	return rt
}

// withSecret declares that the response may contain a secret. It is then never compressed, because
// its size would reveal how much of the secret other text in the response repeats.
func (rt *route[Q, A]) withSecret() *route[Q, A] {
	rt.secret = true
	return rt
}

func (rt *route[Q, A]) withRemoteCheck(check func(Q) error) *route[Q, A] {
	rt.checkRemote = check
	return rt
}

// withoutArgs adapts a read that has no arguments to readRoute.
func withoutArgs[A any](read func(admin.APIReader, context.Context) (A, error)) func(admin.APIReader, context.Context, noArgs) (A, error) {
	return func(s admin.APIReader, ctx context.Context, _ noArgs) (A, error) { return read(s, ctx) }
}

func (rt *route[Q, A]) callName() string { return rt.call }
func (rt *route[Q, A]) hasSecret() bool  { return rt.secret }

func (rt *route[Q, A]) handleRequest(w http.ResponseWriter, r *http.Request, s admin.API, from string) (any, error) {
	var q Q
	if rt.method == http.MethodGet {
		if err := decodeQuery(r.URL.RawQuery, &q); err != nil {
			return nil, err
		}
		return rt.serve(s, r.Context(), q)
	}
	if r.URL.RawQuery != "" {
		return nil, fmt.Errorf("%w: a POST request must not have a query string", errkind.ErrBadRequest)
	}
	if err := decodeBody(w, r, rt.bodyLimit, &q); err != nil {
		return nil, err
	}
	if from != "" && rt.checkRemote != nil {
		if err := rt.checkRemote(q); err != nil {
			return nil, err
		}
	}
	prefixActor(&q, from)
	return rt.serve(s, r.Context(), q)
}

// prefixActor puts the caller's address before the actor of a write. request points to a
// jobs.Request or to a struct that embeds admin.Action. A blank actor stays blank, so
// that the Service rejects it.
func prefixActor(request any, from string) {
	field := "Actor"
	if _, ok := request.(*jobs.Request); ok {
		field = "By"
	}
	actor := reflect.ValueOf(request).Elem().FieldByName(field)
	claimed := strings.ToLower(strings.TrimSpace(actor.String()))
	looksVerified := strings.HasPrefix(claimed, "token:") || strings.HasPrefix(claimed, admin.SSHActor)
	if from == "" && looksVerified {
		from = "socket " // only a verified name may start an actor that way
	}
	if strings.TrimSpace(actor.String()) != "" {
		actor.SetString(from + actor.String())
	}
}

// encodeRequest returns the path, with its query, and the body of a request.
func (rt *route[Q, A]) encodeRequest(q Q) (path string, body []byte, err error) {
	if rt.method == http.MethodGet {
		query, err := encodeQuery(q)
		return strings.TrimSuffix(rt.path+"?"+query, "?"), nil, err
	}
	body, err = encodeJSON(q)
	if err == nil && int64(len(body)) > rt.bodyLimit {
		err = fmt.Errorf("%w: the request is too large: split it into smaller ones", errkind.ErrBadRequest)
	}
	return rt.path, body, err
}
