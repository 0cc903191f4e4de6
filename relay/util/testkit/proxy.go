package testkit

import (
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"testing"
	"time"
)

// DelayingProxy returns the address of a proxy that adds 100 ms to each HTTP request to addr.
// Loopback alone is so fast that it hides races between a command and the daemon.
func DelayingProxy(t testing.TB, addr string) string {
	const oneWay = 50 * time.Millisecond
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			time.Sleep(oneWay)
			r.Out.URL.Scheme, r.Out.URL.Host = "http", addr
			r.Out.Header = r.In.Header.Clone() // with those that another proxy has added
		},
		ModifyResponse: func(*http.Response) error {
			time.Sleep(oneWay)
			return nil
		},
		ErrorLog: log.New(t.Output(), "", 0),
	})
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}
