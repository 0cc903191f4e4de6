package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Only a change that was sent and got no definite response may have been applied.
func TestUnknownOutcome(t *testing.T) {
	t.Parallel()
	type handler func(w http.ResponseWriter, r *http.Request, interrupt func())
	reply := func(status int, body string) handler {
		return func(w http.ResponseWriter, _ *http.Request, _ func()) { http.Error(w, body, status) }
	}
	for _, tc := range []struct {
		name    string
		serve   handler
		unknown bool
	}{
		{"dropped connection", func(http.ResponseWriter, *http.Request, func()) { panic(http.ErrAbortHandler) }, true},
		{"interrupt", func(_ http.ResponseWriter, r *http.Request, interrupt func()) {
			_, _ = io.Copy(io.Discard, r.Body)
			interrupt()
			<-r.Context().Done()
		}, true},
		{"truncated response", func(w http.ResponseWriter, _ *http.Request, _ func()) { w.Header().Set("Content-Length", "9") }, true},
		{"proxy's page", reply(502, "<html>"), true},
		{"proxy's JSON", reply(504, `{"error":"timeout"}`), true},
		{"unknown commit", reply(409, `{"error":"send it again","code":"UNKNOWN_OUTCOME"}`), true},
		{"refusal", reply(409, `{"error":"no","code":"REFUSED"}`), false},
		{"database down", reply(503, `{"error":"down","code":"UNAVAILABLE"}`), false},
		{"no listener", nil, false},
	} {
		for _, call := range []string{"change", "dry run", "plan", "read"} {
			t.Run(tc.name+"/"+call, func(t *testing.T) {
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { tc.serve(w, r, interrupt) }))
				defer server.Close()
				c, err := Remote(server.URL, strings.Repeat("t", minToken), nil)
				if err != nil {
					t.Fatal(err)
				}
				if tc.serve == nil {
					c = At(t.TempDir())
				}
				switch call {
				case "read":
					_, err = c.Status(ctx)
				case "plan":
					_, err = c.PlanEpoch(ctx, admin.Action{})
				default:
					_, err = c.Revoke(ctx, admin.HostAction{DryRun: call == "dry run"})
				}
				want := tc.unknown && call == "change"
				if err == nil || strings.Contains(ExplainOutcome(err).Error(), "may have been applied") != want || want && Unsent(err) {
					t.Errorf("got %v; want an error that leaves the outcome open: %v", err, want)
				}
			})
		}
	}
}

// A store's doubt is reported once, whether the store is in this process or in the relay.
func TestUnknownCommit(t *testing.T) {
	t.Parallel()
	f := &fake{}
	f.failWith(store.ErrUnknownOutcome)
	for _, svc := range []admin.API{f, inProcessClient(f)} {
		_, err := svc.RotateEpoch(t.Context(), admin.Action{})
		if got := fmt.Sprint(ExplainOutcome(err)); strings.Count(got, "may have been applied") != 1 {
			t.Errorf("%T: got %s; want it to leave the outcome open", svc, got)
		}
	}
}
