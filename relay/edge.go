package relay

import "sync/atomic"

// edge counts how the calls of hosts came. A stranger's are not counted: anyone can
// send a proxy's header.
type edge struct{ calls, cloudflare atomic.Int64 }

// EdgeStatus counts the authenticated requests since the relay started, and how many of
// them had Cloudflare's client address header.
type EdgeStatus struct {
	Calls      int64 `json:"calls"`
	Cloudflare int64 `json:"cloudflare"`
}

// Came counts an authenticated request for [EdgeStatus]. cloudflare is true if the
// request had Cloudflare's client address header.
func (r *Relay) Came(cloudflare bool) {
	r.edge.calls.Add(1)
	if cloudflare {
		r.edge.cloudflare.Add(1)
	}
}

// status is nil while no call came with the header.
func (e *edge) status() *EdgeStatus {
	s := EdgeStatus{Cloudflare: e.cloudflare.Load(), Calls: e.calls.Load()} // in this order: never more than there were
	if s.Cloudflare == 0 {
		return nil
	}
	return &s
}
