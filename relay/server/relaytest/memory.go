package relaytest

import (
	"cmp"
	"io"
	"net/http"
)

// ServeInMemory passes a request to a handler without a socket, for testing/synctest. Unlike with
// httptest.ResponseRecorder, the response arrives while the handler writes it. The caller must
// close its body, or cancel the request.
func ServeInMemory(h http.Handler, in *http.Request) *http.Response {
	body, pipe := io.Pipe()
	w := &pipeResponse{PipeWriter: pipe, header: http.Header{}, begun: make(chan struct{})}
	go func() {
		defer func() {
			if p := recover(); p != nil && p != http.ErrAbortHandler {
				panic(p)
			}
			w.WriteHeader(http.StatusOK)
			pipe.CloseWithError(in.Context().Err())
		}()
		h.ServeHTTP(w, in)
	}()
	<-w.begun
	return &http.Response{StatusCode: w.status, Header: w.sent, Body: body, ContentLength: -1}
}

type pipeResponse struct {
	*io.PipeWriter
	header, sent http.Header
	status       int
	begun        chan struct{}
}

func (w *pipeResponse) Header() http.Header { return w.header }

func (w *pipeResponse) WriteHeader(status int) {
	if w.status == 0 {
		w.status, w.sent = cmp.Or(status, http.StatusOK), w.header.Clone()
		close(w.begun)
	}
}

func (w *pipeResponse) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.PipeWriter.Write(b)
}
