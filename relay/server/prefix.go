package server

import (
	"net/http"
	"strings"
)

// requestTarget returns the path and query that select the route and that the
// client signed: as sent, with escapes untouched, but without the path prefix.
func requestTarget(r *http.Request, prefix string) string {
	target := r.RequestURI
	if !strings.HasPrefix(target, "/") {
		target = r.URL.RequestURI() // absolute form, as sent to a proxy
	}
	rest, found := strings.CutPrefix(target, prefix)
	if prefix == "" || !found || !strings.HasPrefix(rest, "/") {
		return target
	}
	// A prefix such as /v2 also matches routes that a proxy has already stripped.
	if path, _, _ := strings.Cut(target, "?"); routes[r.Method+" "+path] != nil {
		return target
	}
	return rest
}
