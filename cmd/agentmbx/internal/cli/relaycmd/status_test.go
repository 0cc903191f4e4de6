package relaycmd

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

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
