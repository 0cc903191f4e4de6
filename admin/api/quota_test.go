package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestHostLimitOnAnOlderRelay(t *testing.T) {
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := decodeBody(w, r, 1<<10, new(admin.QuotaAction))
		writeJSON(w, http.StatusBadRequest, errorResponse{Error: err.Error(), Code: admin.Kind(err)})
	}))
	defer older.Close()
	c := testkit.Must(Remote(older.URL, TokenPrefix+strings.Repeat("ab", 32)))
	_, err := c.SetQuota(t.Context(), admin.SetQuotaAction{Hosts: 5})
	testkit.Contains(t, "the error", fmt.Sprint(err), "only relays from 0.10.0")
}
