package api

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

func TestPlanRestoreOfAnOlderRelay(t *testing.T) {
	older := httptest.NewServer(http.StripPrefix("/v1", http.HandlerFunc(rejectUnknownRoute)))
	defer older.Close()
	c, err := Remote(older.URL, TokenPrefix+strings.Repeat("ab", 32), nil)
	testkit.NoError(t, err)
	if _, err := c.PlanRestore(t.Context(), admin.RestoreAction{Name: "latest"}); !errors.Is(err, errCannotRestart) {
		t.Errorf("got %v; want %v", err, errCannotRestart)
	}
}
