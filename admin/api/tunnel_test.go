package api

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A change whose link or relay goes away is sent once, although the connection was in use before.
func TestTunnelRepeatsNoChange(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"link", "relay"} {
		t.Run(lost, func(t *testing.T) {
			dir, links := t.TempDir(), make(chan net.Conn, 2)
			var changes atomic.Int32
			relay := &httptest.Server{Listener: testkit.Must(Listen(dir)), Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodGet {
					writeJSON(w, http.StatusOK, admin.Status{})
					return
				}
				changes.Add(1)
				if lost == "link" {
					testkit.Succeeds(t, "cut the link", (<-links).Close())
				}
				panic(http.ErrAbortHandler)
			})}}
			relay.Start()
			defer relay.Close()
			var bridges sync.WaitGroup
			defer bridges.Wait()
			c := Tunnel("ssh://server", func(context.Context) (io.ReadWriteCloser, error) {
				near, far := net.Pipe()
				links <- far
				bridge := Bridge{StoreDir: func() (string, error) { return dir, nil }, Origin: "ssh:ann"}
				bridges.Go(func() { testkit.Succeeds(t, "the bridge", bridge.Serve(t.Context(), far)) })
				return near, nil
			})
			defer c.Close()

			testkit.Must(c.Status(t.Context()))
			_, err := c.Reload(t.Context(), admin.Action{Actor: "cli:ann"})
			testkit.ErrorIs(t, "the change", err, store.ErrUnknownOutcome)
			testkit.Equal(t, "reported as unsent", Unsent(err), false)
			testkit.Must(c.Status(t.Context()))
			testkit.Equal(t, "changes", changes.Load(), 1)

			relay.Close()
			_, err = c.Reload(t.Context(), admin.Action{Actor: "cli:ann"})
			if !Unsent(err) || errors.Is(err, store.ErrUnknownOutcome) {
				t.Errorf("a change to a stopped relay: got %v; want it unsent", err)
			}
		})
	}
}

func TestTunnelNoticesADeadLinkAndSpacesOutLogins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logins := 0
		c := Tunnel("ssh://server", func(context.Context) (io.ReadWriteCloser, error) {
			if logins++; logins > 1 {
				return nil, errors.New("no route")
			}
			near, far := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, far) }() // it ends when the client closes the link
			return near, nil
		})
		defer c.Close()
		_, err := c.Status(t.Context())
		testkit.ErrorIs(t, "a silent link", err, ErrNotRunning)

		for range 600 {
			_, err = c.Reload(t.Context(), admin.Action{Actor: "cli:ann"})
			if !errors.Is(err, ErrNotRunning) || errors.Is(err, store.ErrUnknownOutcome) {
				t.Fatalf("without a link: got %v; want a definite failure", err)
			}
			testkit.NoError(t, backoff.Sleep(t.Context(), pingTimeout/120))
		}
		if logins < 3 || logins > 10 {
			t.Errorf("got %d logins in a minute; want 3 to 10", logins)
		}
	})
}
