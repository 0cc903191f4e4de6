package server_test

import (
	"net/http/httptest"
	"testing"

	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPathPrefix(t *testing.T) {
	for _, prefix := range []string{"/mbx", "/a%20b/c", "/v1", "/v2/relay", "/healthz"} {
		t.Run(prefix, func(t *testing.T) {
			r := newRig(t, func(s *setup) { s.Server.PathPrefix = prefix })
			alpha, root := r.enrol("alpha"), r.url
			for sent, want := range map[string]int{"": 200, prefix: 200, prefix + "x": 401, "/other": 401} {
				r.url = root + sent
				for _, target := range []string{"/healthz", "/v2/relay/items?after=0", "/v1/relay/messages?after=0"} {
					r.call(alpha, "GET", target, nil).wantStatus(want)
				}
			}
			w := httptest.NewRecorder()
			server.NewFront(server.FrontOptions{PathPrefix: prefix}).ServeHTTP(w, httptest.NewRequest("GET", prefix+"/healthz", nil))
			testkit.Equal(t, "health while starting", w.Code, 200)
		})
	}
}
