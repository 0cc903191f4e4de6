package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

// uploadPartPath is not among the routes, because its request is not JSON.
const uploadPartPath = "/v1/uploads/part"

// errPartCut is the failure of a connection, and so neither the relay's fault nor a reason to give up.
var errPartCut = errors.New("the part did not arrive in full")

func (h *handler) serveUploadPart(w http.ResponseWriter, r *http.Request) {
	var p admin.UploadPart
	if err := decodeQuery(r.URL.RawQuery, &p); err != nil {
		h.writeResult(w, nil, err)
		return
	}
	body := partReader{r.Body, http.NewResponseController(w), h.timeouts.body}
	state, err := h.service.WriteUpload(r.Context(), p, body)
	switch {
	case errors.Is(err, errPartCut):
		writeJSON(w, http.StatusRequestTimeout, errorResponse{Error: err.Error()})
		return
	case err == nil || isRelayFailure(r, err):
		h.reportOutcome("WriteUpload", err)
	}
	if err != nil && r.Context().Err() == nil {
		// A client or a proxy that is still sending would see a broken connection, and not the reason.
		_, _ = io.CopyN(io.Discard, body, admin.MaxUploadPart) // the response reports err
	}
	h.writeResult(w, state, err)
}

// partReader is a request body that may take any time, as long as it makes progress.
type partReader struct {
	body    io.Reader
	conn    *http.ResponseController
	timeout time.Duration
}

func (p partReader) Read(b []byte) (int, error) {
	_ = p.conn.SetReadDeadline(time.Now().Add(p.timeout)) // only test writers lack deadlines
	n, err := p.body.Read(b)
	if err != nil && err != io.EOF && admin.Kind(err) == "" { // see checkedBody for an error with a kind
		err = fmt.Errorf("%w: %w", errPartCut, err)
	}
	return n, err
}

// BeginUpload implements admin.API.
func (c *Client) BeginUpload(ctx context.Context, a admin.UploadAction) (admin.Upload, error) {
	return c.invoke(ctx, beginUpload, a)
}

// WriteUpload implements admin.API. It fails if the transfer makes no progress for a minute.
func (c *Client) WriteUpload(ctx context.Context, p admin.UploadPart, content io.Reader) (state admin.Upload, err error) {
	query, err := encodeQuery(p)
	if err != nil {
		return state, err
	}
	watched, cancel := context.WithCancel(ctx)
	defer cancel()
	body := &stallReader{from: io.LimitReader(content, p.Bytes), timer: time.AfterFunc(stallTimeout, cancel)}
	defer body.end()
	resp, err := c.sendStream(watched, http.MethodPost, uploadPartPath+"?"+query, body, p.Bytes)
	var b []byte
	if err == nil {
		defer resp.Body.Close()
		b, err = io.ReadAll(io.LimitReader(resp.Body, maxSmallResponse))
	}
	switch {
	case err != nil && watched.Err() != nil && ctx.Err() == nil:
		return state, fmt.Errorf("the upload to %s made no progress for %s", c.location, stallTimeout)
	case err != nil:
		return state, c.transportError(ctx, err)
	case resp.StatusCode == http.StatusRequestEntityTooLarge:
		return state, admin.ErrPartTooLarge
	case resp.StatusCode != http.StatusOK:
		return state, c.responseError(resp, b)
	case json.Unmarshal(b, &state) != nil:
		return state, c.badResultError(resp)
	}
	return state, nil
}

// stallReader is a request body that restarts timer at each read.
type stallReader struct {
	timer *time.Timer
	mu    sync.Mutex
	from  io.Reader // nil after end
}

func (s *stallReader) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.from == nil {
		return 0, os.ErrClosed
	}
	s.timer.Reset(stallTimeout)
	return s.from.Read(p)
}

// end returns the reader to the caller. net/http may go on reading a body after its response.
func (s *stallReader) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.from = nil
	s.timer.Stop()
}
