// Package timeouts lets tests lengthen the host's real-time limits, which an injected clock
// does not control and a loaded machine can exceed.
package timeouts

import "time"

// Min is the shortest limit. Only tests set it, before they start a host or a client.
var Min time.Duration

// Of returns the limit to use for d. Outside tests, that is d.
func Of(d time.Duration) time.Duration { return max(d, Min) }
