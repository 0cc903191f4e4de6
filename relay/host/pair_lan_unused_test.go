package host

//test:file core

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// isSilent reports whether every kind of request to addr gets a 404 that says nothing about the server.
func isSilent(t *testing.T, addr string) bool {
	t.Helper()
	for _, route := range []string{"GET /v1/status", "PUT /v1/status", "GET /v1/pair/hello", "POST /v1/pair/join", "POST /v1/rotate", "POST /v2/envelopes", "GET /"} {
		method, path, _ := strings.Cut(route, " ")
		request := testkit.Must(http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader("{}")))
		res := testkit.Must(http.DefaultClient.Do(request))
		body := testkit.Must(io.ReadAll(res.Body))
		testkit.NoError(t, res.Body.Close())
		res.Header.Del("Date")
		res.Header.Del("Content-Length")
		if res.StatusCode != http.StatusNotFound || len(body) > 0 || len(res.Header) > 0 {
			return false
		}
	}
	return true
}

func TestLANIsSilentWithoutAPeerOrAToken(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	at := alpha.startLANServer()
	alpha.pin(w.host("linked"), "")
	testkit.Equal(t, "silent with a peer that uses only the relay", isSilent(t, at), true)

	token := alpha.token(TokenLife)
	testkit.Equal(t, "silent with a token", isSilent(t, at), false)
	w.clock.Advance(TokenLife)
	testkit.Equal(t, "silent after its expiry", isSilent(t, at), true)
	err := beta.join(at, token)
	testkit.ErrorIs(t, "join", err, ErrPairRefused)
	testkit.Contains(t, "join", err.Error(), "no token is open at "+at)

	alpha.token(TokenLife)
	alpha.sql("UPDATE pair_tokens SET failures = ?", hostdb.MaxTokenFailures)
	testkit.Equal(t, "silent with a void token", isSilent(t, at), true)

	testkit.NoError(t, beta.join(at, alpha.token(TokenLife)))
	testkit.Equal(t, "silent with a LAN peer", isSilent(t, at), false)
	testkit.Must(alpha.Remove(t.Context(), "beta"))
	testkit.Equal(t, "silent after its removal", isSilent(t, at), true)
}

func TestLANServesAPeerThatGaveNoAddress(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	at := alpha.startLANServer()
	key := beta.pairingKey(testkit.Must(wire.NormalizeToken(alpha.token(TokenLife))))
	hello := testkit.Must(beta.lan.client.Hello(t.Context(), at))
	transcript := wire.Transcript(wire.PairSide{Host: hello.Host, HostKey: hello.HostKey, Nonce: hello.Nonce}, wire.PairSide{Host: "beta", HostKey: beta.Key(), Nonce: "n"})
	_, _, err := beta.lan.client.Join(t.Context(), at, lan.JoinRequest{
		Host: "beta", HostKey: beta.Key(), Nonce: "n", NonceA: hello.Nonce, MAC: wire.PairingMAC(key, wire.PairJoin, transcript),
	})
	testkit.NoError(t, err)
	beta.pin(alpha, at)
	beta.send(alpha, "hello")
	testkit.Equal(t, "sent", beta.tick().LAN.Sent, 1)
}

// The 404 of a host that has removed its last LAN peer does not mean that its version is too old.
func TestMailForASilentHostHasATrueReason(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.host("alpha"), w.host("beta")
	beta.pin(alpha, alpha.startLANServer())
	beta.send(alpha, "hello")
	beta.tick()
	testkit.Equal(t, "messages with that reason", beta.count("outbox WHERE fault = 'sender' AND error GLOB '*has no LAN peer*'"), 1)
}
