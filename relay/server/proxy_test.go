package server_test

import (
	"net/http"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// The relay counts Cloudflare's header only on authenticated requests.
func TestCloudflareIsSeen(t *testing.T) {
	r := newRig(t)
	host := r.enrol("host")
	asIs := func(*http.Request) {}
	call := func(header string, spoil func(*http.Request)) {
		q := r.request(host, "GET", "/v2/relay/items?after=0", nil)
		if header != "" {
			q.Header.Set(header, "192.0.2.1")
		}
		spoil(q)
		r.do(q)
	}
	seen := func() (calls, cloudflare int64) {
		st, err := r.Relay.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if st.Edge == nil {
			return 0, 0
		}
		return st.Edge.Calls, st.Edge.Cloudflare
	}
	call("", asIs)
	call("X-Real-IP", asIs)
	call("CF-Connecting-IP", func(q *http.Request) { q.Header.Del(wire.HeaderSig) })
	if calls, cf := seen(); calls != 0 || cf != 0 {
		t.Errorf("got %d calls, %d with the header; want none reported", calls, cf)
	}
	call("CF-Connecting-IP", asIs)
	call("CF-Connecting-IP", asIs)
	if calls, cf := seen(); calls != 4 || cf != 2 {
		t.Errorf("got %d calls, %d with the header; want 4 and 2", calls, cf)
	}
}
