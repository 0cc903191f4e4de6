package relaycmd

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
)

// Text from an issuer must not send control characters to the terminal.
func TestIssuerLine(t *testing.T) {
	for _, tt := range []struct {
		st   *relay.IssuerState
		want string
	}{
		{nil, ""},
		{&relay.IssuerState{Issuer: "https://a"}, "issuer\thttps://a, no keys yet; new hosts are refused\n"},
		{&relay.IssuerState{Issuer: "https://a", Usable: true, Trouble: "500\x1b[2J\n"}, "issuer\thttps://a, no keys yet; the last fetch failed: 500?[2J?\n"},
	} {
		var out bytes.Buffer
		PrintIssuer(&out, tt.st)
		if out.String() != tt.want {
			t.Errorf("got %q; want %q", out.String(), tt.want)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		PrintIssuer(&out, &relay.IssuerState{Issuer: "i", Keys: []string{"a", "b"}, FetchedAt: time.Now().Add(-time.Hour), Usable: true})
		if !strings.Contains(out.String(), "2 keys, fetched 1h0m0s ago\n") {
			t.Errorf("got %q; want how old the keys are", out.String())
		}
	})
}

// The database must not hide a replica that fails its admin calls, but an earlier release, which
// has only the status call, is no problem.
func TestOwnConditionsOfAFailingReplica(t *testing.T) {
	for name, tt := range map[string]struct {
		handler   http.HandlerFunc
		wantError bool
	}{
		"an internal error":   {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }, true},
		"a closed connection": {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, true},
		"an earlier release": {func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasSuffix(r.URL.Path, "/status") {
				w.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprint(w, "{}")
		}, false},
	} {
		dir := t.TempDir()
		listener, err := api.Listen(dir)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = http.Serve(listener, tt.handler) }() // ends when the listener is closed
		own, err := readOwnConditions(t.Context(), api.At(dir), config.Settings{DatabaseURL: "postgres://db"})
		if (err != nil) != tt.wantError || len(own) > 0 {
			t.Errorf("%s: got %v, %v; want an error: %t", name, own, err, tt.wantError)
		}
		listener.Close()
	}
}
