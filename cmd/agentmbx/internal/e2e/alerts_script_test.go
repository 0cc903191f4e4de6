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

// What scripts may say to hear alerts.
//
//	hook NAME         takes webhooks until the script ends; the file NAME.url has its
//	                  URL, whose path is a secret
//	answer NAME CODE  has it answer a status from now on, at first 200
//	heard NAME        prints what it was told, a line each, and forgets it

// hooked is a webhook of a script.
type hooked struct {
	mu     sync.Mutex
	status int
	told   bytes.Buffer
}

// hooks holds them by script and name.
var hooks sync.Map

func (h *hooked) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // what did not come whole is told as far as it came
	h.mu.Lock()
	defer h.mu.Unlock()
	fmt.Fprintf(&h.told, "%s\n", bytes.TrimSpace(body))
	w.WriteHeader(h.status)
}

func hookScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: hook NAME")
	}
	h := &hooked{status: http.StatusOK}
	srv := httptest.NewServer(h)
	ts.Defer(srv.Close)
	hooks.Store(runningKey{ts, args[0]}, h)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]+".url"), []byte(srv.URL+"/secret-path\n"), 0o600))
}

func hookOf(ts *testscript.TestScript, name string) *hooked {
	h, ok := hooks.Load(runningKey{ts, name})
	if !ok {
		ts.Fatalf("there is no hook %s", name)
	}
	return h.(*hooked)
}

func answerScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: answer NAME CODE")
	}
	status, err := strconv.Atoi(args[1])
	ts.Check(err)
	h := hookOf(ts, args[0])
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status = status
}

func heardScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: heard NAME")
	}
	h := hookOf(ts, args[0])
	h.mu.Lock()
	defer h.mu.Unlock()
	_, err := h.told.WriteTo(ts.Stdout())
	ts.Check(err)
}
