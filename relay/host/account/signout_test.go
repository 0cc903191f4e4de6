package account

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestSignOutFailures(t *testing.T) {
	t.Parallel()
	type responses = []func(http.ResponseWriter)
	status := func(ok bool) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { writeJSON(w, 200, map[string]bool{"status": ok}) }
	}
	for _, tt := range []struct {
		name      string
		responses responses
		warning   string
	}{
		{"no body", responses{func(w http.ResponseWriter) { w.WriteHeader(204) }}, ""},
		{"temporary failures", responses{oauthError(503, ""), oauthError(429, ""), status(true)}, ""},
		{"lost response", responses{dropConnection, oauthError(401, "")}, ""},
		{"session kept", responses{status(false)}, "kept the session"},
		{"unauthorized", responses{oauthError(401, "")}, "returned 401"},
		{"unreachable", responses{dropConnection, dropConnection, dropConnection}, "cannot reach the issuer"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			i := newIssuer(t)
			var n atomic.Int64
			i.overrides["/revoke-session"] = func(w http.ResponseWriter, _ *http.Request) { tt.responses[n.Add(1)-1](w) }
			warning := ""
			if _, _, _, err := i.login(t.Context(), newHome(t), func(o *LoginOptions) { o.Noted = func(s string) { warning = s } }); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(warning, tt.warning) || (warning == "") != (tt.warning == "") || int(n.Load()) != len(tt.responses) {
				t.Errorf("got %q after %d requests; want %q after %d", warning, n.Load(), tt.warning, len(tt.responses))
			}
		})
	}
}

// An interrupt during the poll that creates the session must not leave that session open.
func TestSignOutAfterInterruptedPoll(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	ctx, cancel := context.WithCancel(t.Context())
	approve := i.token[0]
	i.token[0] = func(w http.ResponseWriter) { cancel(); approve(w) }
	_, _, _, err := i.login(ctx, newHome(t), nil)
	if n := i.count("/revoke-session"); !errors.Is(err, context.Canceled) || n != 1 {
		t.Errorf("got %v and %d sign-outs; want context.Canceled and 1", err, n)
	}
}
