package relaycmd

import (
	"bytes"
	"strings"
	"testing"
	"time"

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
	var out bytes.Buffer
	PrintIssuer(&out, &relay.IssuerState{Issuer: "i", Keys: []string{"a", "b"}, FetchedAt: time.Now().Add(-time.Hour), Usable: true})
	if !strings.Contains(out.String(), "2 keys, fetched 1h0m0s ago\n") {
		t.Errorf("got %q; want how old the keys are", out.String())
	}
}
