package api

import (
	"bytes"
	"context"
	"encoding/json"
	exact "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// timeouts limits how long a client may take. It does not limit how long the Service takes.
type timeouts struct {
	header, body, response, idle, stop time.Duration
	// refused is how long to wait for the rest of a request that failed authentication. It
	// lets data in flight arrive, so that the client can read the error response.
	refused time.Duration
}

var defaultTimeouts = timeouts{
	header: 5 * time.Second, body: 30 * time.Second, response: 30 * time.Second, idle: 2 * time.Minute, stop: 2 * time.Second,
	refused: 500 * time.Millisecond,
}

const maxHeaderBytes = 16 << 10

// Serve serves the admin API on the Unix socket listener l until ctx is done. It then gives
// calls in progress a moment to finish, and closes l. metrics, if not nil, serves scrapes.
// Any client of the socket may also profile the process.
func Serve(ctx context.Context, l net.Listener, s admin.API, metrics http.Handler, log *slog.Logger) error {
	h := newHandler(s, log, defaultTimeouts)
	h.metrics, h.onSocket = metrics, true
	return serve(ctx, l, h, log, slog.LevelWarn, defaultTimeouts)
}

func serve(ctx context.Context, l net.Listener, h http.Handler, log *slog.Logger, errorLevel slog.Level, t timeouts) error {
	srv := &http.Server{
		Handler:           h,
		ReadHeaderTimeout: t.header,
		ReadTimeout:       t.body,
		IdleTimeout:       t.idle,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnContext:       withConn,
		ErrorLog:          slog.NewLogLogger(log.Handler(), errorLevel),

		DisableGeneralOptionsHandler: true, // treat OPTIONS * as an unknown route
	}
	return netutil.Serve(ctx, srv, newRetryListener(l, ctx.Done(), log), t.stop, log)
}

// handler serves a Service.
type handler struct {
	service  admin.API
	log      *slog.Logger
	timeouts timeouts
	// actorPrefix is the origin of a request, which is prepended to the actor that it names.
	actorPrefix string

	metrics  http.Handler // nil if metrics are off
	onSocket bool         // also serve profiles, and compare files with the caller
}

func newHandler(s admin.API, log *slog.Logger, t timeouts) *handler {
	return &handler{service: s, log: log, timeouts: t}
}

var errPanicked = errors.New("internal error: see the relay's log")

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if origin := r.Header.Get(originHeader); h.onSocket && strings.HasPrefix(origin, admin.SSHActor) {
		remote := *h // the caller is behind a Bridge, and shares no files with the relay
		remote.actorPrefix, remote.onSocket = origin+" ", false
		h = &remote
	}
	rt, known := endpoints[r.Method+" "+r.URL.Path]
	if !known && h.serveNonJSON(w, r) {
		return
	}
	if !known {
		rejectUnknownRoute(w, r)
		return
	}
	defer func() {
		if p := recover(); p != nil {
			h.log.Error("admin API request panicked", "call", rt.callName(), "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			h.reportOutcome(rt.callName(), fmt.Errorf("panic: %v", p))
			h.writeResult(w, nil, errPanicked)
		}
	}()
	v, err := rt.handleRequest(w, r, h.service, h.actorPrefix)
	if err == nil || isRelayFailure(r, err) {
		h.reportOutcome(rt.callName(), err)
	}
	if err != nil || rt.hasSecret() {
		h.writeResult(w, v, err)
		return
	}
	h.writeCompressible(w, r, v)
}

func (h *handler) reportOutcome(call string, err error) {
	if errors.Is(err, store.ErrUnavailable) { // the operator may never repeat the call
		fault.Report(h.log, fault.Store, "", err)
		return
	}
	fault.Report(h.log, fault.Request, "admin API "+call, err)
}

// isRelayFailure reports whether err is the relay's own failure, and not the result of a bad,
// refused or abandoned request.
func isRelayFailure(r *http.Request, err error) bool {
	return r.Context().Err() == nil && statusOf(err, admin.Kind(err)) >= http.StatusInternalServerError && !isRefusal(err)
}

// isRefusal reports whether the relay's rules refused a request.
func isRefusal(err error) bool {
	refusal, ok := errors.AsType[*relay.Error](err)
	return ok && refusal.Fault() == nil
}

// rejectUnknownRoute responds to a request that matches no route.
func rejectUnknownRoute(w http.ResponseWriter, r *http.Request) {
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		if _, known := endpoints[method+" "+r.URL.Path]; known {
			w.Header().Set("Allow", method)
			writeJSON(w, http.StatusMethodNotAllowed, errorResponse{Error: "this endpoint requires " + method})
			return
		}
	}
	writeJSON(w, http.StatusNotFound, errorResponse{Error: "this relay has no such admin API endpoint: run the same version of agentmbx on both sides"})
}

// decodeBody decodes the request body into to. The body must be exactly one JSON object,
// without unknown members.
func decodeBody(w http.ResponseWriter, r *http.Request, limit int64, to any) error {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		return fmt.Errorf("%w: the request body exceeds %d bytes", errkind.ErrBadRequest, limit)
	case admin.Kind(err) != "": // see checkedBody
		return err
	case err != nil:
		return fmt.Errorf("%w: the request body is incomplete", errkind.ErrBadRequest)
	}
	if input.CountValues(b, len(b)) > maxBodyValues {
		return fmt.Errorf("%w: the request body has more than %d values", errkind.ErrBadRequest, maxBodyValues)
	}
	b = bytes.TrimSpace(b)
	if len(b) == 0 || b[0] != '{' || wire.CheckJSON(b) != nil || wire.HasLoneSurrogate(b) {
		return fmt.Errorf("%w: the request body must be one JSON object", errkind.ErrBadRequest)
	}
	if err := exact.Unmarshal(b, to, exact.RejectUnknownMembers(true)); err != nil {
		return fmt.Errorf("%w: %.300s", errkind.ErrBadRequest, err.Error())
	}
	return nil
}

// errorResponse is the JSON body of an error response.
type errorResponse struct {
	Error string `json:"error"`
	Code  string `json:"code,omitempty"`
	// RevokedByRestore marks admin.ErrRevokedByRestore, whose code older clients must recognise.
	RevokedByRestore bool `json:"revoked_by_restore,omitempty"`
}

func (h *handler) writeResult(w http.ResponseWriter, v any, err error) {
	status := http.StatusOK
	if err != nil {
		failure := errorResponse{Error: err.Error(), Code: admin.Kind(err)}
		if refusal, ok := errors.AsType[*relay.Error](err); ok && failure.Code == "" {
			failure.Code = refusal.Code
		}
		status = statusOf(err, failure.Code)
		mayBeApplied := errors.Is(err, store.ErrUnknownOutcome) || errors.Is(err, errPanicked) || errors.Is(err, context.Canceled)
		if failure.Code == "" && mayBeApplied {
			failure.Code = codeUnknownOutcome
		}
		v = failure
	}
	h.setResponseDeadline(w)
	writeJSON(w, status, v)
}

func (h *handler) setResponseDeadline(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(h.timeouts.response))
}

func statusOf(err error, code string) int {
	switch {
	case errors.Is(err, errkind.ErrBadRequest):
		return http.StatusBadRequest
	case errors.Is(err, store.ErrUnavailable):
		return http.StatusServiceUnavailable
	case code != "":
		return http.StatusConflict
	}
	return http.StatusInternalServerError
}

// encodeJSON encodes v without the HTML escaping of json.Marshal, which makes strings longer.
func encodeJSON(v any) ([]byte, error) {
	var doc bytes.Buffer
	enc := json.NewEncoder(&doc)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return doc.Bytes(), err
}

// writeJSON responds with status and the JSON of v, or with an error if v cannot be sent.
func writeJSON(w http.ResponseWriter, status int, v any) {
	doc, err := encodeJSON(v)
	if err != nil {
		doc, status = []byte(`{"error":"cannot encode the response as JSON"}`), http.StatusInternalServerError
	}
	if len(doc) > maxResponse {
		doc, status = []byte(`{"error":"the response is too large: use a lower limit","code":"BAD_REQUEST"}`), http.StatusBadRequest
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(doc) // fails only if the client has gone
}

// serveNonJSON serves the endpoints outside the route table: metrics, downloads, uploads,
// file comparison and profiles. It reports whether it handled the request.
func (h *handler) serveNonJSON(w http.ResponseWriter, r *http.Request) bool {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	kind, profile := strings.CutPrefix(r.URL.Path, profilesPath)
	switch {
	case reads && r.URL.Path == metricsPath:
		h.serveMetrics(w, r)
	case r.Method == http.MethodPost && r.URL.Path == downloadPath:
		h.serveDownload(w, r)
	case r.Method == http.MethodPost && r.URL.Path == uploadPartPath:
		h.serveUploadPart(w, r)
	case r.Method == http.MethodPost && r.URL.Path == sameFilePath && h.onSocket:
		h.serveSameFile(w, r)
	case r.Method == http.MethodGet && profile && h.onSocket:
		h.serveProfile(w, r, kind)
	default:
		return false
	}
	return true
}
