package host

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestWaitAfter429(t *testing.T) {
	for _, path := range []string{rotatePath, "/v1/relay/challenge", "/v1/relay/enrol", "/v2/relay/enc-key", "/v2/relay/rotations", "/v2/relay/senders"} {
		t.Run(path, func(t *testing.T) {
			w := newWorld(t)
			h := w.host("laptop")
			h.pin(w.host("peer"), deadAddr)
			h.rotateTimes(1)
			jitters := map[time.Duration]bool{}
			for _, tt := range []struct {
				header string
				wait   time.Duration
			}{
				{w.clock.Now().Add(30 * time.Second).UTC().Format(http.TimeFormat), 30 * time.Second},
				{"7", 7 * time.Second}, {"", time.Minute}, {"-1", time.Minute}, {"120", 2 * time.Minute}, {"86400", client.MaxRetryAfter},
			} {
				calls := w.relay.listen(func(out http.ResponseWriter, in *http.Request) bool {
					if in.URL.Path == path {
						out.Header().Set("Retry-After", tt.header)
						out.WriteHeader(http.StatusTooManyRequests)
					}
					return in.URL.Path == path
				})
				testkit.Contains(t, "detail", h.relayPassOnly().Detail, "429")
				jitter := time.UnixMilli(h.relayRow().HoldUntil).Sub(w.clock.Now()) - tt.wait
				if jitter < 0 || jitter > rateLimitJitter {
					t.Fatalf("Retry-After %q: got a wait of %s; want %s and some jitter", tt.header, tt.wait+jitter, tt.wait)
				}
				jitters[jitter] = true
				before := calls.count("")
				testkit.Equal(t, "calls that reached the relay", before > 0, true)
				h.relayPassOnly()
				testkit.Equal(t, "calls during the wait", calls.count(""), before)
				w.clock.Advance(tt.wait + jitter)
			}
			testkit.Equal(t, "the jitter varies", len(jitters) > 1, true)
			w.relay.listen(nil)
			testkit.Equal(t, "state", h.relayPassOnly().State, "ok")
		})
	}
}

func TestHostsOfOneAddressEnrolAtTheLimitsRate(t *testing.T) {
	const hosts, hostsPerMinute = 10, 2
	w := newWorld(t, func(l *relay.Limits) { l.EnrolPerMinute = 2 * hostsPerMinute })
	var waiting []*testHost
	for i := range hosts {
		waiting = append(waiting, w.host(fmt.Sprint("host", i)))
	}
	const step = 5 * time.Second
	for elapsed := time.Duration(0); len(waiting) > 0; elapsed += step {
		if elapsed > hosts/hostsPerMinute*(time.Minute+rateLimitJitter+step) {
			t.Fatalf("%d hosts are not enrolled after %s", len(waiting), elapsed)
		}
		waiting = slices.DeleteFunc(waiting, func(h *testHost) bool { return h.relayPassOnly().State == "ok" })
		w.clock.Advance(step)
	}
}
