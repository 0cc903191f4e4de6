package host

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestTLSMistakesAreExplained(t *testing.T) {
	w := newWorld(t)
	plain, secure := httptest.NewServer(http.NotFoundHandler()), httptest.NewUnstartedServer(http.NotFoundHandler())
	defer plain.Close()
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	for url, fix := range map[string]string{
		"http://" + secure.Listener.Addr().String(): "with an https:// URL",
		"https://" + plain.Listener.Addr().String(): "does not serve HTTPS",
		secure.URL: "SSL_CERT_FILE",
	} {
		h := w.host("alpha")
		h.opts.RelayURL = url
		h.reopen()
		set := testkit.Must(h.SetRelay(t.Context(), url, ""))
		testkit.Equal(t, url+": fix of relay set", strings.Contains(set.Fix, fix), true)
		h.tick()
		hasCheck(t, h.doctor(), LevelWarn, "relay", fix)
	}
}

// The relay chooses the text of its errors, so that text must not choose the host's advice.
func TestRelayErrorTextGivesNoConnectionAdvice(t *testing.T) {
	w := newWorld(t)
	for _, text := range []string{"x509: certificate signed by unknown authority", "this port serves HTTPS", "check NO_PROXY"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"error":"`+text+`"}`, http.StatusBadRequest)
		}))
		defer server.Close()
		testkit.Equal(t, text+": fix of relay set", testkit.Must(w.host("alpha").SetRelay(t.Context(), server.URL, "")).Fix, "")
	}
}
