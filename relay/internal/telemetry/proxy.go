package telemetry

import "sync/atomic"

// ProxyCounter counts authenticated requests by whether they came through Cloudflare.
// Other requests are not counted, because anyone can send a proxy's header.
type ProxyCounter struct{ calls, cloudflare atomic.Int64 }

// EdgeStatus counts the authenticated requests since the relay started, and how many of
// them had Cloudflare's client address header.
type EdgeStatus struct {
	Calls      int64 `json:"calls"`
	Cloudflare int64 `json:"cloudflare"`
}

// Add counts one request.
func (p *ProxyCounter) Add(cloudflare bool) {
	p.calls.Add(1)
	if cloudflare {
		p.cloudflare.Add(1)
	}
}

// Status returns nil until a request has come through Cloudflare.
func (p *ProxyCounter) Status() *EdgeStatus {
	s := EdgeStatus{Cloudflare: p.cloudflare.Load(), Calls: p.calls.Load()} // this order keeps Cloudflare <= Calls
	if s.Cloudflare == 0 {
		return nil
	}
	return &s
}
