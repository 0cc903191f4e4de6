package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// ProfileKinds lists the profiles that a relay can take of itself. "cpu" and "trace" record
// for a period, and the others are snapshots. "stacks" is a text dump of all goroutines.
var ProfileKinds = []string{"cpu", "heap", "allocs", "goroutine", "stacks", "threadcreate", "trace"}

const (
	profilesPath = "/debug/pprof/"

	// DefaultProfile and MaxProfile are the default and maximum duration of a CPU profile or trace.
	DefaultProfile = 10 * time.Second
	MaxProfile     = 5 * time.Minute
)

// serveProfile writes a profile of this process. It uses the paths that go tool pprof expects.
func (h *handler) serveProfile(w http.ResponseWriter, r *http.Request, kind string) {
	if kind == "profile" { // net/http/pprof's name for it
		kind = "cpu"
	}
	length := DefaultProfile
	if s := r.URL.Query().Get("seconds"); s != "" {
		n, err := strconv.ParseUint(s, 10, 16)
		length = time.Duration(n) * time.Second
		if err != nil || length == 0 || length > MaxProfile {
			h.writeResult(w, nil, fmt.Errorf("%w: seconds must be 1 to %d", errkind.ErrBadRequest, MaxProfile/time.Second))
			return
		}
	}
	// Extend the deadlines, because a profile can take longer than an ordinary call.
	conn := http.NewResponseController(w)
	_, _ = conn.SetReadDeadline(time.Time{}), conn.SetWriteDeadline(time.Now().Add(length+h.timeouts.response))
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "application/octet-stream")
	switch kind {
	case "cpu":
		h.recordProfile(w, r, length, pprof.StartCPUProfile, pprof.StopCPUProfile)
	case "trace":
		h.recordProfile(w, r, length, trace.Start, trace.Stop)
	case "stacks":
		_ = pprof.Lookup("goroutine").WriteTo(w, 2) // fails only if the client has gone
	case "heap":
		runtime.GC() // the profile reflects the last collection
		fallthrough
	case "allocs", "goroutine", "threadcreate":
		_ = pprof.Lookup(kind).WriteTo(w, 0)
	default:
		h.writeResult(w, nil, fmt.Errorf("%w: unknown profile: use one of %s", errkind.ErrBadRequest, strings.Join(ProfileKinds, ", ")))
	}
}

// recordProfile runs a profiler for length, or until the client disconnects. Only one
// profiler of each kind can run at a time.
func (h *handler) recordProfile(w http.ResponseWriter, r *http.Request, length time.Duration, start func(io.Writer) error, stop func()) {
	if err := start(w); err != nil {
		h.writeResult(w, nil, fmt.Errorf("%w: a profile of this kind is already running: try again when it has finished", errkind.ErrRefused))
		return
	}
	defer stop()
	select {
	case <-time.After(length):
	case <-r.Context().Done():
	}
}

// Profile asks the local relay to profile itself and copies the result to w. length applies
// only to "cpu" and "trace".
func (c *Client) Profile(ctx context.Context, kind string, length time.Duration, w io.Writer) error {
	q := url.Values{"seconds": {strconv.Itoa(int(length / time.Second))}}
	return c.copyResponse(ctx, http.MethodGet, profilesPath+url.PathEscape(kind)+"?"+q.Encode(), nil, w)
}
