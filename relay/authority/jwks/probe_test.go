package jwks_test

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/authority/jwks"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
)

func TestProbe(t *testing.T) {
	r := newRig(t)
	o := r.options()
	o.Store = nil
	want := func(text string) {
		t.Helper()
		if err := jwks.Probe(t.Context(), o); (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
			t.Errorf("got %v; want %q", err, text)
		}
	}
	serveList := func(k jwkstest.Key) {
		r.issuer.ServeDenials(jwkstest.Text("text/plain", []byte(k.Sign(obj{"typ": "mbx-deny+jwt"}, r.denyClaims()))))
	}
	serveList(r.ed)
	want("")
	serveList(jwkstest.NewKey("EdDSA", "ed-1"))
	want("not signed by")
	r.issuer.ServeDenials(jwkstest.Status(500))
	want("fetch the deny list")
	o.DenyURL = ""
	want("")
	r.issuer.Serve(jwkstest.Status(500))
	want("fetch the key set")
}
