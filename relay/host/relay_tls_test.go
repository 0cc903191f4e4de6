package host

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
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
		set := must(h.SetRelay(t.Context(), url, ""))
		same(t, url+": fix of relay set", strings.Contains(set.Fix, fix), true)
		h.tick()
		hasCheck(t, h.doctor(), LevelWarn, "relay", fix)
	}
}
