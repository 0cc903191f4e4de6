package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/internal/slowlink"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func pushBytes(ctx context.Context, c *client.Client, n int) error {
	_, err := c.Push(ctx, caller(us), []client.Item{{Kind: "envelope", ID: "x", Target: us.Key.Public(), Wire: make([]byte, n)}})
	return err
}

func TestTimeouts(t *testing.T) {
	for _, tc := range []struct {
		name     string
		rate     int
		upload   int // 0 means a long poll of 25 s
		response int // bytes sent before the server stalls
		want     string
	}{
		{"silent long poll", 1e9, 0, 0, "40s: no response"},
		{"stalled page", 1e9, 0, 1e6, "15s: the response stalled or was too slow (1000000 bytes received)"},
		{"trickling page", 1000, 0, 1e6, "19s: the response stalled or was too slow"},
		{"stalled upload", 1, 750_000, 0, "27s: the upload stalled or got no response"},
		{"no response to an upload", 1e9, 750_000, 0, "2m17s: the upload stalled or got no response"},
	} {
		synctest.Test(t, func(t *testing.T) {
			link := slowlink.New(tc.rate, 80<<10)
			s := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				io.Copy(io.Discard, r.Body)
				if tc.response > 0 {
					w.Header().Set("Content-Length", fmt.Sprint(tc.response+1))
					w.Write(make([]byte, tc.response))
				}
				<-t.Context().Done()
			})}
			go s.Serve(link)
			defer s.Close()
			c := testkit.Must(client.New("http://127.0.0.1", client.Options{Transport: &http.Transport{DialContext: link.Dial}}))
			var err error
			if tc.upload > 0 {
				err = pushBytes(t.Context(), c, tc.upload)
			} else {
				_, err = c.Pull(t.Context(), caller(us), client.PageQuery{Limit: 10, Wait: 25 * time.Second})
			}
			if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "relay unreachable: timed out after "+tc.want) {
				t.Errorf("%s: got %v; want a timeout after %s", tc.name, err, tc.want)
			}
		})
	}
}

func TestRefusalFollowedByReset(t *testing.T) {
	_, s := serveWith(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			panic(err)
		}
		io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
		conn.Close() // unread data makes this a reset
	})
	c := testkit.Must(client.New(s.URL, client.Options{}))
	defer c.Close()
	for range 20 {
		status(t, "push", pushBytes(t.Context(), c, 3<<20), 413, "")
	}
}
