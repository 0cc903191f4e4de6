package server_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FuzzHandler sends arbitrary signed and unsigned requests. None may cause a 5xx response.
func FuzzHandler(f *testing.F) {
	r, hosts, endpoints := badInputRig(f, limits(func(l *relay.Limits) { l.MaxWaitS, l.OpenChallenges, l.Enrolments = 0, 1e6, 1e7 }))
	beta := hosts[1] // the fuzzer may rotate alpha's key
	handler := r.server
	for _, e := range endpoints {
		f.Add("POST", e.target, "", encode(e.good()), e.from != nil)
	}
	for _, target := range []string{"/v2/relay/items?after=0&limit=1&wait=1", "/v2/relay/info", "/v1/relay/messages?after=0", "/v2/relay/enc-key?host=alpha", "/readyz", "/x?%zz",
		"/v2/relay/items?watch=info&jobs_tag=none", "/v2/relay/items?watch=info&jobs_tag=%00%ff%22", "/v2/relay/items?jobs_tag=a&jobs_tag=b"} {
		f.Add("GET", target, "x-mbx-host: alpha\r\nx-forwarded-for: ::1\r\n", []byte(nil), true)
	}
	f.Fuzz(func(t *testing.T, method, target, headers string, body []byte, signed bool) {
		if len(body) > 1<<20 {
			return
		}
		var hop strings.Builder
		if signed {
			for k, v := range beta.Hop(method, signedPath(target), body, r.Clock.Now()) {
				fmt.Fprintf(&hop, "%s: %s\r\n", k, v)
			}
		}
		head := fmt.Sprintf("%s %s HTTP/1.1\r\nHost: relay\r\n%s%sContent-Length: %d\r\n\r\n", method, target, hop.String(), headers, len(body))
		q, err := http.ReadRequest(bufio.NewReader(io.MultiReader(strings.NewReader(head), bytes.NewReader(body))))
		if err != nil {
			return // never reaches a handler
		}
		q.RemoteAddr = "1.2.3.4:5"
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, q)
		if w.Code >= 500 || w.Code < 200 {
			t.Errorf("%q %q %q: got %d %s", method, target, headers, w.Code, w.Body)
		}
	})
}

func FuzzStringField(f *testing.F) {
	for _, seed := range []string{`""`, `"plain é"`, `"a\/b\u00e9"`, `"\ud800"`, "\"\xff\"", `null`, `1`, `["a"]`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		var body struct {
			Field json.RawMessage `json:"field"`
		}
		if wire.Decode(fmt.Appendf(nil, `{"field":%s}`, value), &body) != nil {
			return
		}
		var want string
		isString := body.Field[0] == '"' && wire.Decode(body.Field, &want) == nil
		if got, ok := server.StringField(body.Field); got != want || ok != isString {
			t.Errorf("%s: got %q, %v; want %q, %v", body.Field, got, ok, want, isString)
		}
	})
}
