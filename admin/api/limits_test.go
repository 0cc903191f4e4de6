package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
)

func TestBodyOfTinyValuesIsNotDecoded(t *testing.T) {
	var to struct{ Items []struct{} }
	r := httptest.NewRequest("POST", "/", strings.NewReader(`{"Items":[`+strings.Repeat("{},", maxBodyValues)+`{}]}`))
	if err := decodeBody(httptest.NewRecorder(), r, maxItemsBody, &to); err == nil || len(to.Items) > 0 {
		t.Errorf("got %v and %d items; want an error and none", err, len(to.Items))
	}
}

func TestClientLimitsResponses(t *testing.T) {
	long := strings.Repeat("a", 100<<10)
	for name, c := range map[string]struct {
		status       int
		header, body string
	}{
		"header": {200, long, "{}"},
		"error":  {400, "", `{"error":"` + long + `"}`},
		"rows":   {200, "", `{"items":[` + strings.Repeat("{},", maxResponseRows) + `{}]}`},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Padding", c.header)
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		}))
		defer server.Close()
		client, err := Remote(server.URL, long[:32], nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := client.Evidence(t.Context(), admin.Paging{}); err == nil || len(err.Error()) > 400 {
			t.Errorf("%s: got %.500v; want a short error", name, err)
		}
	}
}
