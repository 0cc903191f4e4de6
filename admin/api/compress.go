package api

import (
	"net/http"

	"github.com/klauspost/compress/gzhttp"
)

// minCompressed is the size below which gzip's own headers cost more than it saves.
const minCompressed = 256

// withGzip compresses a handler's response if the client accepts gzip. NewWrapper fails only for
// invalid options.
var withGzip, _ = gzhttp.NewWrapper(gzhttp.MinSize(minCompressed), gzhttp.EnableZstd(false), gzhttp.AcceptWildcards(true))

// writeCompressible writes a result that has no secret.
func (h *handler) writeCompressible(w http.ResponseWriter, r *http.Request, v any) {
	write := func(w http.ResponseWriter, _ *http.Request) { h.writeResult(w, v, nil) }
	withGzip(http.HandlerFunc(write))(w, r)
}
