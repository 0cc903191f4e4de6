package lan

import (
	"crypto/rand"
	"encoding/base64"
	"strconv"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on the nonces that handleHello issues.
const (
	nonceLifetime = 2 * time.Minute
	maxNonces     = 1000
)

// nonceSet holds the nonces that were issued and not yet used. Beyond maxNonces it drops
// the oldest, so that a flood of hello requests blocks pairing only while it lasts.
type nonceSet struct {
	mu       sync.Mutex
	issuedAt map[string]time.Time
	order    []string // oldest first; used nonces remain until they reach the front
}

func newNonceSet() *nonceSet { return &nonceSet{issuedAt: map[string]time.Time{}} }

// issueNonce creates and records a nonce.
func (n *nonceSet) issueNonce(now time.Time) string {
	var b [16]byte
	rand.Read(b[:]) // never fails
	s := base64.RawURLEncoding.EncodeToString(b[:])
	n.addNonce(s, now)
	return s
}

func (n *nonceSet) addNonce(nonce string, now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(n.order) > 0 {
		at, open := n.issuedAt[n.order[0]]
		if open && isFresh(at, now) && len(n.order) < maxNonces {
			break
		}
		delete(n.issuedAt, n.order[0])
		n.order = n.order[1:]
	}
	n.issuedAt[nonce] = now
	n.order = append(n.order, nonce)
}

// consumeNonce removes a nonce and reports whether it was valid.
func (n *nonceSet) consumeNonce(nonce string, now time.Time) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	at, open := n.issuedAt[nonce]
	delete(n.issuedAt, nonce)
	return open && isFresh(at, now)
}

// isFresh reports whether a nonce that was issued at the given time is still valid. Setting
// the clock back invalidates it.
func isFresh(at, now time.Time) bool {
	age := now.Sub(at)
	return age >= 0 && age < nonceLifetime
}

// helloResponse is the response to GET /v1/pair/hello.
type helloResponse struct {
	V           int     `json:"v"`
	Host        string  `json:"host"`
	HostPubkey  string  `json:"host_pubkey"`
	OwnerPubkey *string `json:"owner_pubkey"` // null for none
	Nonce       string  `json:"nonce"`
}

// handleHello serves GET /v1/pair/hello.
func (r *request) handleHello() (any, error) {
	if !r.hellos.Allow(r.remote, r.now()) {
		return nil, errTooMany
	}
	id := r.node.Identity()
	return helloResponse{1, id.Host, id.HostKey.String(), orNull(id.OwnerKey), r.nonces.issueNonce(r.now())}, nil
}

// orNull returns a pointer to s, or nil if s is empty.
func orNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// joinResponse is the response to POST /v1/pair/join.
type joinResponse struct {
	V    int    `json:"v"`
	Host string `json:"host"`
	MAC  string `json:"mac"`
}

// handleJoin serves POST /v1/pair/join. The first well-formed request consumes its nonce,
// even if the pairing fails.
func (r *request) handleJoin() (any, error) {
	if !r.joins.Allow(r.remote, r.now()) {
		return nil, errTooMany
	}
	if err := r.readBody(); err != nil {
		return nil, err
	}
	j, err := parseJoin(r.body)
	if err != nil {
		return nil, err
	}
	if !r.nonces.consumeNonce(j.NonceA, r.now()) {
		return nil, errNonce
	}
	id := r.node.Identity()
	mac, err := r.node.Join(r.ctx, Join{
		Host: j.Host, HostKey: j.HostKey, OwnerKey: j.OwnerKey, Addr: j.Addr, MAC: j.MAC,
		SourceAddr: listenAddr(r.r.RemoteAddr, strconv.Itoa(DefaultPort)),
		Transcript: wire.Transcript(
			wire.PairSide{Host: id.Host, HostKey: id.HostKey, OwnerKey: id.OwnerKey, Nonce: j.NonceA},
			wire.PairSide{Host: j.Host, HostKey: j.HostKey, OwnerKey: j.OwnerKey, Nonce: j.Nonce, Addr: j.Addr},
		),
	})
	if err != nil {
		return nil, err
	}
	return joinResponse{1, id.Host, mac}, nil
}

// handleRotate serves POST /v1/rotate. The request is unsigned, because each record has its
// own signatures.
func (r *request) handleRotate() (any, error) {
	if !r.rotations.Allow(r.remote, r.now()) {
		return nil, errTooMany
	}
	if err := r.readBody(); err != nil {
		return nil, err
	}
	return r.handleList("records", MaxRotations, r.node.Rotate)
}
