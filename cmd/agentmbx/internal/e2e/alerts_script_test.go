package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"

	"github.com/rogpeppe/go-internal/testscript"
)

// Script commands that receive alerts.
//
//	hook NAME              starts a webhook and writes its secret URL to NAME.url
//	hook-status NAME CODE  sets the status of its responses, which is initially 200
//	hook-received NAME     prints the bodies received since the last call, one per line

// webhook records the alerts that it receives and responds with status.
type webhook struct {
	mu     sync.Mutex
	status int
	bodies bytes.Buffer
}

// hooks holds the webhooks, keyed by script and name.
var hooks sync.Map

func (h *webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // record a truncated body too
	h.mu.Lock()
	defer h.mu.Unlock()
	fmt.Fprintf(&h.bodies, "%s\n", bytes.TrimSpace(body))
	w.WriteHeader(h.status)
}

func hookScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: hook NAME")
	}
	h := &webhook{status: http.StatusOK}
	srv := httptest.NewServer(h)
	ts.Defer(srv.Close)
	hooks.Store(runningKey{ts, args[0]}, h)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]+".url"), []byte(srv.URL+"/secret-path\n"), 0o600))
}

func hookOf(ts *testscript.TestScript, name string) *webhook {
	h, ok := hooks.Load(runningKey{ts, name})
	if !ok {
		ts.Fatalf("there is no hook %s", name)
	}
	return h.(*webhook)
}

func hookStatusScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: hook-status NAME CODE")
	}
	status, err := strconv.Atoi(args[1])
	ts.Check(err)
	hookOf(ts, args[0]).setStatus(status)
}

func (h *webhook) setStatus(status int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status = status
}

func hookReceivedScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: hook-received NAME")
	}
	h := hookOf(ts, args[0])
	h.mu.Lock()
	defer h.mu.Unlock()
	_, err := h.bodies.WriteTo(ts.Stdout())
	ts.Check(err)
}
