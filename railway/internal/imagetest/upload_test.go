//go:build integration && linux

package imagetest

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing/iotest"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// These are far below Cloudflare's and Railway's limits, so that a small backup meets them.
const (
	maxRequestBody = 100 << 10
	cutBodyAfter   = 48 << 10
)

// A bodyLimiter refuses large requests, and cuts the connection during long ones.
type bodyLimiter struct{ refused, cut atomic.Int64 }

func (l *bodyLimiter) wrap(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.ContentLength > maxRequestBody:
			l.refused.Add(1)
			http.Error(w, "Payload Too Large", http.StatusRequestEntityTooLarge)
		case r.ContentLength > cutBodyAfter:
			l.cut.Add(1)
			start := r.WithContext(r.Context())
			start.Body = io.NopCloser(io.MultiReader(io.LimitReader(r.Body, cutBodyAfter), iotest.ErrReader(io.ErrUnexpectedEOF)))
			next.ServeHTTP(w, start)
			panic(http.ErrAbortHandler)
		default:
			next.ServeHTTP(w, r)
		}
	}
}

// restoreDownloadedCopy recovers from a lost volume through the admin domain.
func (o *owner) restoreDownloadedCopy() {
	// Sealed mail hardly compresses, so this makes the backup too large for one request.
	o.hosts.waitingBody = strings.Repeat("x", maxRequestBody)
	o.recoverWithoutBucket(o.guide.blocks(o.t, "Download a backup", 1)[0], func() {
		blocks := o.guide.blocks(o.t, "Without a bucket", 3)
		o.follow("Without a bucket", 3)
		o.mustFail(blocks[1]) // the name is taken, and the token must survive
		o.run(blocks[2])      // it can be repeated
	})
	if limiter := &o.edge.adminBodies; limiter.refused.Load() == 0 || limiter.cut.Load() == 0 {
		o.t.Errorf("got %d refused and %d cut requests; want some of each", limiter.refused.Load(), limiter.cut.Load())
	}
	testkit.Contains(o.t, "the drill", o.run(`agentmbx relay drill "$COPY" --upload --context railway`), "drill passed")
	testkit.Equal(o.t, "uploaded files", o.run("find "+o.platform.latest().volume+" -maxdepth 1 -name '.drill-*upload-*'"), "")
}
