// Package lan implements the HTTP server and client that hosts use to exchange signed
// requests on a local network.
//
// It handles encoding, size limits, rate limits and signatures. The host handles the
// requests themselves through [Node].
package lan

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// DefaultPort is the port on which a host listens by default.
const DefaultPort = 7373

// headerPort names the sender's own LAN port. It is not signed.
const headerPort = "x-mbx-port"

// Size limits of requests and responses.
const (
	MaxBody      = 4 << 20
	MaxEnvelopes = 200
	MaxReceipts  = 200
	MaxRotations = 50
)

// Errors that a Node returns to select a response status. Any other error becomes a 500
// that does not include its message.
var (
	ErrShape    = errors.New("malformed")      // 400
	ErrRefused  = errors.New("not authorised") // 401
	ErrConflict = errors.New("already paired") // 409
)

// A Peer is a paired host.
type Peer struct {
	Name string
	Key  wire.PublicKey
}

// Result is the outcome for one envelope: "accepted", "duplicate" or "rejected:<why>".
type Result struct {
	ID     string `json:"id"`
	Result string `json:"result"`
}

// Status is the response to GET /v1/status.
type Status struct {
	Service    string         `json:"service"` // "agentmbx"
	V          int            `json:"v"`
	Host       string         `json:"host"`
	HostPubkey wire.PublicKey `json:"host_pubkey"`
	Version    string         `json:"version"`
	StartedAt  string         `json:"started_at"`
}

// Identity is the name and keys that a host discloses before it is paired.
type Identity struct {
	Host     string
	HostKey  wire.PublicKey
	OwnerKey string // empty for none
}

// Join is a pairing request as the server passes it to the Node. MAC covers Transcript,
// which the server builds from the identities of both hosts.
type Join struct {
	Host       string
	HostKey    wire.PublicKey
	OwnerKey   string // empty for none
	Addr       string // the address that the host claims to listen on; may be empty
	SourceAddr string // the request's source address, with DefaultPort
	Transcript []byte
	MAC        string
}

// Node is the host behind the server. Its methods are safe for concurrent use.
type Node interface {
	// UsesLAN reports whether this host has a LAN peer or an open pairing token. While it has
	// neither, every request gets a 404 without a body, which does not identify the host.
	UsesLAN(ctx context.Context) (bool, error)

	// Identity returns this host's current identity.
	Identity() Identity

	// Peer finds a paired host by name, without regard to case. It returns
	// ErrRefused when there is none.
	Peer(ctx context.Context, name string) (Peer, error)

	// Seen is called for each authenticated request. addr is the address on which the peer
	// listens, or "" if the request did not include a port.
	Seen(ctx context.Context, p Peer, addr string, at time.Time)

	// Join pairs a host that knows one of this host's tokens, and returns the MAC for the
	// response. It returns ErrRefused for an unknown token, and ErrConflict if the name or
	// key is already in use.
	Join(ctx context.Context, j Join) (mac string, err error)

	// Rotate applies signed rotations and returns "rotated" or "rejected:<why>" for each, in order.
	Rotate(ctx context.Context, records [][]byte) ([]string, error)

	// Envelopes stores mail from p and returns one result for each envelope, in order. If
	// the error is nil, all accepted mail is durable.
	Envelopes(ctx context.Context, p Peer, envelopes [][]byte) ([]Result, error)

	// Receipts stores delivery receipts from p and returns "accepted", "duplicate", "stale"
	// or "rejected:<why>" for each, in order.
	Receipts(ctx context.Context, p Peer, receipts [][]byte) ([]string, error)

	// EncKey returns this host's encryption key and its host key's signature of it.
	EncKey(ctx context.Context) (pub wire.EncPublicKey, sig string, err error)

	// Unpair removes the pairing with p.
	Unpair(ctx context.Context, p Peer) error
}

// Options configures a Server.
type Options struct {
	Node    Node
	Version string
	Now     func() time.Time // nil means time.Now
	Log     *slog.Logger     // receives failures and panics; may be nil
}

// Caller is the host that signs a request.
type Caller struct {
	Host string
	Key  wire.PrivateKey
	Port int // its own LAN port, or 0 if it does not listen
}

// Hello is the response to GET /v1/pair/hello.
type Hello struct {
	Host     string
	HostKey  wire.PublicKey
	OwnerKey string // empty for none
	Nonce    string
}

// JoinRequest is the body of POST /v1/pair/join.
type JoinRequest struct {
	Host     string
	HostKey  wire.PublicKey
	OwnerKey string // empty for none
	Nonce    string // the joining host's nonce
	Addr     string
	NonceA   string // the nonce from Hello
	MAC      string
}

// ErrUnreachable means that no connection could be made, so the other host never received
// the request.
var ErrUnreachable = errors.New("unreachable")

// ErrNotInUse means that the response was a 404 without a body; see [Node.UsesLAN].
var ErrNotInUse = errors.New("the host at that address has no LAN peer")

// StatusError is any other response with a status other than 200.
type StatusError struct {
	Status int
	Reason string // the response's error member, sanitised and truncated to 200 characters
}
