package metrics

import (
	"crypto/sha256"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/server"
)

// Guarded is the former name of [RequireToken].
//
// Deprecated: Use RequireToken.
func Guarded(h http.Handler, token [sha256.Size]byte) http.Handler { return RequireToken(h, token) }

// Answered is the former name of [Metrics.ObserveRequest].
//
// Deprecated: Use ObserveRequest.
func (m *Metrics) Answered(a server.Answer) { m.ObserveRequest(a) }

// Committed is the former name of [Metrics.ObserveCommit].
//
// Deprecated: Use ObserveCommit.
func (m *Metrics) Committed(calls int, took, sync time.Duration, failed bool) {
	m.ObserveCommit(calls, took, sync, failed)
}

// Ended is the former name of [Metrics.ObserveRun].
//
// Deprecated: Use ObserveRun.
func (m *Metrics) Ended(r jobs.Run) { m.ObserveRun(r) }
