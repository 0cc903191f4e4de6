package client_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// serveWith starts a server with the handler h and returns a client for it.
func serveWith(t testing.TB, h http.HandlerFunc) (*client.Client, *httptest.Server) {
	s := httptest.NewServer(h)
	c := testkit.Must(client.New(s.URL, client.Options{Timeout: testkit.Timeout}))
	t.Cleanup(func() { c.Close(); s.Close() })
	return c, s
}

func respondWith(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// raw responds with exactly these bytes and closes the connection.
func raw(b string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		c, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			panic(err)
		}
		defer c.Close()
		io.WriteString(c, b)
	}
}

// megabytes responds with a JSON string of n MiB, sent in pieces.
func megabytes(n int, length bool) http.HandlerFunc {
	piece := bytes.Repeat([]byte("x"), 1<<20)
	return func(w http.ResponseWriter, r *http.Request) {
		if length {
			w.Header().Set("Content-Length", strconv.Itoa(n<<20+2))
		}
		io.WriteString(w, `"`)
		for range n {
			if _, err := w.Write(piece); err != nil {
				return
			}
		}
		io.WriteString(w, `"`)
	}
}
