// Package client is the host's client for a relay's HTTP API. It has one method
// per endpoint and signs the requests. [Backoff] decides when a daemon repeats one that has failed.
//
// Responses are untrusted. Each is read with a size limit and a deadline, and a
// redirect or any deviation from the protocol is an error. The caller decides what to
// do about keys, epochs and cursors.
package client

import (
	"encoding/json/jsontext"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Caller is the host that signs a request.
type Caller struct {
	Host string
	Key  wire.PrivateKey
}

// Info is the response to GET /v2/relay/info.
type Info struct {
	RelayKey wire.PublicKey
	Epoch    string
	Version  string
	Limits   Limits
	Served   map[string]int64 // all published limits with integer values, not clamped
	You      *You             // nil when the relay does not know the caller
	Features Features
	Move     []byte // the unverified announcement of a new URL, or nil; see wire.ParseMove
	Issuer   string // the unchecked URL of the accounts issuer; "" without one, and before 0.10.0
	Tag      string // changes with the version, limits, move, issuer and start ID; "" before 0.10.0

	// StartID is random for each start of a relay that is one process, and otherwise "". A new one shows
	// that the store may have gone back, but the same one proves nothing. Such a relay supports Client.WatchPeers.
	StartID string
	// MaxStream is the longest PageQuery.Stream that the relay allows, or 0.
	MaxStream time.Duration

	// PushesPerMinute is the relay's rate limit for one host, or 0 if it is not published.
	PushesPerMinute int
}

// Features are the optional parts of the protocol that a relay advertises.
type Features struct {
	Rotations bool // Client.Rotations and Client.PublishRotations
	Redeliver bool // Item.Redeliver
	Jobs      bool // Client.RequestJobPairing, Client.CheckJobInvite and PageQuery.JobsTag
}

// Limits holds the published limits that a host uses. A missing or invalid one gets the
// protocol's default. MaxWaitS is 0 unless the relay advertises it.
type Limits struct {
	MaxItemBytes  int64
	MaxBatch      int
	MaxPull       int
	MaxPullBytes  int64
	RetentionDays int // as published; the caller clamps it
	MaxWaitS      int
}

// You is the relay's record of the caller.
type You struct {
	Host         string
	Key          wire.PublicKey
	HeadSeq      int64
	AckedThrough int64
	Ad           *YouAd // nil for none

	// SendersIAT is the time in the caller's sender list; zero without one, and before 0.11.0.
	SendersIAT time.Time
}

// YouAd holds the encryption keys that the relay has for the caller: the v2 key with its
// expiry, and the v1 key. Either may be empty.
type YouAd struct {
	EncPub string
	Exp    time.Time // zero for none
	V1     string
}

// Item is one item to push, for one target.
type Item struct {
	Kind   string
	ID     string
	Target wire.PublicKey
	Wire   []byte
	// Redeliver asks the relay to store the item again if the target has acked it.
	// A relay without [Features.Redeliver] ignores it.
	Redeliver bool
}

// PushResult is the relay's result for one item. Accept is the unverified statement, to
// pass to wire.VerifyAccept.
type PushResult struct {
	ItemID string
	Status string // accepted, duplicate or rejected:<code>
	Accept jsontext.Value
	Sig    string
}

// PulledItem is one item of a page.
type PulledItem struct {
	Seq    int64
	Kind   string
	ID     string
	Sender string // unvalidated; the caller must parse it
	Wire   []byte // nil when WireOK is false
	WireOK bool   // strict base64 of at least one byte
	Raw    []byte // if WireOK is false, the received wire_b64, truncated to 1 MiB
}

// Page is the response to a pull.
type Page struct {
	Epoch   string
	HeadSeq int64
	LastSeq int64
	More    bool
	Items   []PulledItem
	InfoTag string // the current Info.Tag, or ""; see PageQuery.WatchInfo

	PeersTag string // see PageQuery.PeersTag
	JobsTag  string // identifies the jobs that wait for the caller's reply; see PageQuery.JobsTag
}

// Acked is the response to an ack.
type Acked struct {
	AckedThrough int64
	Deleted      int64
	HeadSeq      int64
}

// EncKey is the response to GET /v2/relay/enc-key. Ad and AdSig are the v2 advertisement as
// received, if there is one. EncPub and Sig are the v1 key and its signature.
type EncKey struct {
	Host    string
	HostKey string
	EncPub  string
	Sig     string
	Ad      jsontext.Value
	AdSig   string
}

// V1Item is one item of a v1 pull.
type V1Item struct {
	Seq      int64
	Envelope []byte // as received
	From     string
}

// StatusError is an error response from the relay.
type StatusError struct {
	Status     int
	Code       string    // the code member, or ""
	Reason     string    // the error member, sanitised and truncated to 200 characters
	ReasonCode string    // the reason member, which refines Code, or ""
	Epoch      string    // the epoch member, or ""
	Head       int64     // the head_seq member
	Date       time.Time // the Date header, or zero
	NeedsHTTPS bool      // the server rejected plain HTTP on a port that serves HTTPS
	MaybeProxy bool      // the response may be an outbound proxy's own error page
	ByIssuer   bool      // the accounts issuer has denied the caller

	RetryAfter time.Duration // the Retry-After header, or 0
}

// Errors that callers can test for. Any other error also means that the relay cannot be
// used at the moment.
var (
	ErrUnreachable = errors.New("relay unreachable") // no connection, or no response in time
	ErrBadResponse = errors.New("invalid response from the relay")
)
