package host

import (
	"fmt"
	"net/http"
)

// errorPage is what a proxy sends while it cannot reach the relay.
type errorPage struct {
	status     int
	retryAfter string
}

// errorPages has Cloudflare's pages with their Retry-After, and the 503 of a load balancer without servers.
var errorPages = []errorPage{{502, "60"}, {503, ""}, {504, "120"}, {520, "60"}, {521, "120"}, {522, "120"}, {523, "120"}, {524, "120"}, {530, "120"}}

func (p errorPage) write(out http.ResponseWriter) {
	if p.retryAfter != "" {
		out.Header().Set("Retry-After", p.retryAfter)
	}
	out.WriteHeader(p.status)
	fmt.Fprintf(out, `{"status":%d,"retryable":true}`, p.status)
}
