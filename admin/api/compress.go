package api

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// minCompressed is the size below which gzip's own headers cost more than it saves.
const minCompressed = 256

// A compressor takes about 1 MiB. Only a few run at once, and none waits for a client.
var (
	compressors     = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}
	compressorSlots = make(chan struct{}, 4)
)

// writeCompressible writes a result that has no secret, with gzip if the client accepts it.
func (h *handler) writeCompressible(w http.ResponseWriter, r *http.Request, v any) {
	status, doc := encodeResponse(http.StatusOK, v)
	w.Header().Set("Vary", "Accept-Encoding")
	if len(doc) >= minCompressed && acceptsGzip(r.Header) {
		w.Header().Set("Content-Encoding", "gzip")
		doc = compress(doc)
	}
	h.setResponseDeadline(w)
	writeDocument(w, status, doc)
}

func compress(doc []byte) []byte {
	compressorSlots <- struct{}{}
	defer func() { <-compressorSlots }()
	z := compressors.Get().(*gzip.Writer)
	defer compressors.Put(z)
	var out bytes.Buffer
	z.Reset(&out)
	_, _ = z.Write(doc) // a bytes.Buffer never fails
	_ = z.Close()
	return out.Bytes()
}

// acceptsGzip reports whether Accept-Encoding allows gzip, by name or else as "*".
func acceptsGzip(header http.Header) (accepts bool) {
	for entry := range strings.SplitSeq(strings.ToLower(strings.Join(header.Values("Accept-Encoding"), ",")), ",") {
		coding, weight, _ := strings.Cut(entry, ";")
		switch strings.TrimSpace(coding) {
		case "gzip":
			return isPositiveWeight(weight)
		case "*":
			accepts = isPositiveWeight(weight)
		}
	}
	return accepts
}

// isPositiveWeight reports whether a weight, such as "q=0.5", is absent or above zero.
func isPositiveWeight(weight string) bool {
	if weight = strings.TrimSpace(weight); weight == "" {
		return true
	}
	q, err := strconv.ParseFloat(strings.TrimPrefix(weight, "q="), 64)
	return err == nil && q > 0
}
