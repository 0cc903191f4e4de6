package relaycmd

import (
	"net/http"
	"testing"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// The database must not hide a replica that fails its admin calls.
func TestOwnConditionsOfAFailingReplica(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"an internal error":   func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) },
		"a closed connection": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		dir := t.TempDir()
		listener, err := api.Listen(dir)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = http.Serve(listener, handler) }() // ends when the listener is closed
		own, err := readOwnConditions(t.Context(), api.At(dir), config.Settings{DatabaseURL: "postgres://db"})
		if err == nil || len(own) > 0 {
			t.Errorf("%s: got %v, %v; want an error", name, own, err)
		}
		listener.Close()
	}
}
