package wire

import (
	"crypto/hmac"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Limits on pairing through a relay.
const (
	MaxLinkLife       = 7 * 24 * time.Hour
	PairSlotRetention = 7 * 24 * time.Hour // how long after a link expires its reply can be fetched
	MaxPairSlots      = 50                 // for one inviting host
)

// Results in a [PairReply].
const (
	PairAccepted = "accepted"
	PairTaken    = "taken"   // the inviting host has another peer with that name or key
	PairExpired  = "expired" // the link had expired or was cancelled
)

// Codes of a relay's refusal of a [PairRequest].
const (
	CodeLinkUnknown = "LINK_UNKNOWN"
	CodeLinkUsed    = "LINK_USED"
	CodeLinkExpired = "LINK_EXPIRED"
	CodeLinkBusy    = "LINK_BUSY" // a job link has no free slot
)

// PairSlot is the place at a relay where the two hosts of one link leave their messages.
type PairSlot struct {
	ID      string      `json:"id"`
	Expires int64       `json:"expires_ms"`
	Request PairRequest `json:"request,omitzero"`
	Reply   PairReply   `json:"reply,omitzero"`

	// Pool is set in the slots of a job link, which are reused. It is the ID to which jobs send their requests.
	Pool string `json:"pool,omitzero"`
	// Left is set by the relay in its response to an offer, if the job that Reply accepts has left it.
	Left bool `json:"left,omitzero"`
}

// PairRequest asks the inviting host to pair with a host.
type PairRequest struct {
	Host    string    `json:"host"`
	HostKey PublicKey `json:"host_pubkey"`
	MAC     string    `json:"mac"`

	// Deadline is when the pairing of a job ends, in Unix milliseconds. It is 0 for any other host.
	Deadline int64 `json:"deadline_ms,omitzero"`
}

// PairReply is the inviting host's decision on the first valid request for a link.
type PairReply struct {
	Request PairRequest `json:"request"`
	Result  string      `json:"result"`
	MAC     string      `json:"mac"`
}

// IsZero reports whether there is no request.
func (r PairRequest) IsZero() bool { return r == PairRequest{} }

// HasEnded reports whether r is the request of a job whose deadline has passed.
func (r PairRequest) HasEnded(now int64) bool { return r.Deadline != 0 && r.Deadline <= now }

// IsZero reports whether there is no reply.
func (r PairReply) IsZero() bool { return r == PairReply{} }

var pairingMACForm = lazyregexp.New(`^[A-Za-z0-9_-]{43}$`)

// WellFormed checks the form of every field, which also bounds the slot's size. It does not
// verify the MACs.
func (s PairSlot) WellFormed() bool {
	if !pairingMACForm().MatchString(s.ID) || s.Expires < 0 {
		return false
	}
	if s.Pool != "" && !pairingMACForm().MatchString(s.Pool) {
		return false
	}
	if !s.Request.IsZero() && !s.Request.wellFormed() {
		return false
	}
	return s.Reply.IsZero() || s.Reply.wellFormed()
}

func (r PairRequest) wellFormed() bool {
	validDeadline := 0 <= r.Deadline && r.Deadline <= maxSafeInteger
	return ValidHostName(r.Host) && !r.HostKey.IsZero() && validDeadline && pairingMACForm().MatchString(r.MAC)
}

func (r PairReply) wellFormed() bool {
	isKnownResult := r.Result == PairAccepted || r.Result == PairTaken || r.Result == PairExpired
	return isKnownResult && r.Request.wellFormed() && pairingMACForm().MatchString(r.MAC)
}

// LinkKey authenticates the messages for one link. Both hosts derive it from the link.
type LinkKey struct {
	Key     [32]byte  `json:"key"` // the PairingKey of the link's token
	Host    string    `json:"host"`
	HostKey PublicKey `json:"host_pubkey"` // the inviting host's key when it created the link
}

// SlotID returns the link's name at the relay, which reveals nothing about the key.
func (k LinkKey) SlotID() string { return PairingMAC(k.Key, "relay-slot", nil) }

// ForUse returns the key of the slot for one of a link's uses, which count from 0.
func (k LinkKey) ForUse(n int) LinkKey {
	if n > 0 {
		k.Key = rawPairingMAC(k.Key, "relay-use", []byte{byte(n)})
	}
	return k
}

// ForRetry returns the key of the slot that replaces k's after the result [PairTaken].
func (k LinkKey) ForRetry() LinkKey {
	k.Key = rawPairingMAC(k.Key, "relay-retry", nil)
	return k
}

// transcriptMAC returns a MAC of the pairing with the host in q. A slot is used once, so its
// ID serves as the nonce. A job link's slots are reused, so its host must admit each key only once.
func (k LinkKey) transcriptMAC(label string, q PairRequest) string {
	joiner := PairSide{Host: q.Host, HostKey: q.HostKey}
	if q.Deadline != 0 {
		joiner.Nonce = strconv.FormatInt(q.Deadline, 10)
	}
	return PairingMAC(k.Key, "relay-"+label, Transcript(PairSide{Host: k.Host, HostKey: k.HostKey, Nonce: k.SlotID()}, joiner))
}

// JobRequest returns the request of the job with the given key.
func (k LinkKey) JobRequest(key PublicKey, deadline time.Time) PairRequest {
	q := PairRequest{Host: JobName(key), HostKey: key, Deadline: deadline.UnixMilli()}
	q.MAC = k.transcriptMAC(PairJoin, q)
	return q
}

// Request returns the request of the given joining host.
func (k LinkKey) Request(host string, key PublicKey) PairRequest {
	q := PairRequest{Host: host, HostKey: key}
	q.MAC = k.transcriptMAC(PairJoin, q)
	return q
}

// Reply returns the reply to q.
func (k LinkKey) Reply(q PairRequest, result string) PairReply {
	return PairReply{q, result, k.transcriptMAC(result, q)}
}

// VerifyRequest reports whether a holder of the link made q.
func (k LinkKey) VerifyRequest(q PairRequest) bool {
	return hmac.Equal([]byte(q.MAC), []byte(k.transcriptMAC(PairJoin, q)))
}

// VerifyReply reports whether a holder of the link made r.
func (k LinkKey) VerifyReply(r PairReply) bool {
	return r.Result != PairJoin && hmac.Equal([]byte(r.MAC), []byte(k.transcriptMAC(r.Result, r.Request)))
}
