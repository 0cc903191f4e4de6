package admin

import (
	"time"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Page is one page of a list. A filter examines at most [MaxLook] rows per page, so a
// page may be short or empty even though Next is set.
type Page[T any] struct {
	Items  []T    `json:"items"`
	Next   string `json:"next,omitempty"` // pass as Paging.After for the next page; "" at the end
	Looked int64  `json:"looked"`         // rows examined for this page
}

// Limits of a [Page].
const (
	MaxPage = 1000   // rows returned
	MaxLook = 10_000 // rows examined
)

// Paging selects a page of a list.
type Paging struct {
	After string `json:"after,omitempty"` // Next of the previous page, or "" for the first
	Limit int    `json:"limit,omitempty"` // 1 to MaxPage
}

// Host identifies a host. Name is empty if the key is not enrolled.
type Host struct {
	Key         wire.PublicKey `json:"key"`
	Fingerprint string         `json:"fingerprint"`
	Name        string         `json:"name"`
}

// Queue summarises a target's queue.
type Queue struct {
	Target    Host      `json:"target"`
	Live      bool      `json:"live"` // its host is enrolled and not revoked
	Account   string    `json:"account,omitempty"`
	Items     int64     `json:"items"` // queued and held
	Bytes     int64     `json:"bytes"`
	HeldItems int64     `json:"held_items"` // the part of Items that is in quarantine
	HeldBytes int64     `json:"held_bytes"`
	Oldest    time.Time `json:"oldest,omitzero"` // when the first queued item was accepted; a released item may be older
	Head      int64     `json:"head"`
	Acked     int64     `json:"acked"`
	// Limit is the host's effective quota, and Percent how much of it is used.
	Limit   relay.Quota `json:"limit"`
	Percent int         `json:"percent"`
}

// QueueFilter selects queues.
type QueueFilter struct {
	Paging
	Text   string           `json:"text,omitempty"`  // part of the target's name, fingerprint or account, in any case
	Target wire.PublicKey   `json:"target,omitzero"` // only this queue, even if it is empty
	Sender wire.PublicKey   `json:"sender,omitzero"` // only queues with items from this sender, ordered by key
	Sort   store.QueueOrder `json:"sort,omitempty"`  // "" means store.ByDepth
}

// Share is one sender's usage of a queue.
type Share struct {
	Sender Host  `json:"sender"`
	Items  int64 `json:"items"`
	Bytes  int64 `json:"bytes"`
}

// ShareFilter selects the senders of one queue.
type ShareFilter struct {
	Paging
	Target wire.PublicKey `json:"target"`
}

// Item describes a queued or held item, without its body.
type Item struct {
	relay.ItemRef
	TargetHost Host      `json:"target_host"`
	Kind       string    `json:"kind"`
	Sender     Host      `json:"sender"`
	SenderHost string    `json:"sender_host"` // the sender's name at the time of the push
	Hash       string    `json:"wire_hash"`   // SHA-256 of the sealed bytes, hexadecimal
	Bytes      int64     `json:"bytes"`
	AcceptedAt time.Time `json:"accepted_at"`
	ExpiresAt  time.Time `json:"expires_at,omitzero"` // zero means never
	Held       *Hold     `json:"held,omitempty"`      // set if the item is in quarantine
}

// Hold records who moved an item into quarantine, when and why.
type Hold struct {
	At     time.Time `json:"at"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason"`
}

// ItemFilter selects queued items, in the order of target and seq. As in every filter, a
// host matches under any of its keys.
type ItemFilter struct {
	Paging
	Target wire.PublicKey `json:"target,omitzero"`
	Sender wire.PublicKey `json:"sender,omitzero"`
	Kind   string         `json:"kind,omitempty"` // envelope, receipt or expired
	ID     string         `json:"id,omitempty"`   // a complete item ID
	// OlderThan, if set, selects items accepted before that time.
	OlderThan time.Time `json:"older_than,omitzero"`
}

// Enrolment describes a host. EnrolledAt is zero if [Service.Block] blocked a key that
// is not enrolled. SessionEnds is set only on a hosted relay.
type Enrolment struct {
	Host
	OwnerFP        string    `json:"owner_fp"` // claimed by the host, not verified
	Account        string    `json:"account,omitempty"`
	Org            string    `json:"org,omitempty"`
	AuthorizedBy   string    `json:"authorized_by"`
	ClientID       string    `json:"client_id,omitempty"` // the account's credential
	SessionEnds    time.Time `json:"session_ends,omitzero"`
	SessionOver    bool      `json:"session_over,omitempty"` // the host has no current session and must enrol again
	EnrolledAt     time.Time `json:"enrolled_at"`
	RevokedAt      time.Time `json:"revoked_at,omitzero"`
	LastSeen       time.Time `json:"last_seen,omitzero"`
	Denial         *Denial   `json:"denial,omitempty"` // the newest active denial
	AccountBlocked bool      `json:"account_blocked,omitempty"`
	Senders        *int      `json:"senders"` // keys on its sender list; nil if it published none
	Items          int64     `json:"items"`   // queued and held for it
	Bytes          int64     `json:"bytes"`
	// RotatedTo is the host under its current key, if Key is a former one.
	RotatedTo Host `json:"rotated_to,omitzero"`
	// History is nil if it is empty, and in the pages of [Service.Enrolments].
	History *HostHistory `json:"history,omitempty"`
}

// Values of EnrolmentFilter.State.
const (
	StateAll     = "all"
	StateLive    = "live"
	StateRevoked = "revoked"
	StateBlocked = "blocked" // a denial names the host or its credential, or its account is blocked
)

// EnrolmentFilter selects enrolments. They are ordered by name, except that
// [StateBlocked] lists the most recently denied first.
type EnrolmentFilter struct {
	Paging
	Text    string `json:"text,omitempty"` // part of the name, fingerprint, account, organisation or client ID, in any case
	Account string `json:"account,omitempty"`
	State   string `json:"state,omitempty"` // "" means all
	// NotSeenSince, if set, selects hosts that were neither seen nor enrolled since then.
	// They are live ones unless State is StateRevoked.
	NotSeenSince time.Time `json:"not_seen_since,omitzero"`
	// NotMoved selects the live hosts that have not been seen at the announced URL. Without
	// an announcement, it causes ErrNotFound.
	NotMoved bool `json:"not_moved,omitempty"`
}

// SenderList is the list of hosts that a target accepts mail from. Senders is omitted
// in the pages of [Service.SenderLists].
type SenderList struct {
	Target  Host      `json:"target"`
	Count   int       `json:"count"`
	IAT     time.Time `json:"iat"`
	Senders []Host    `json:"senders,omitempty"`
}

// Denial is an entry of the deny list. It denies the hosts that match both HostFP and
// ClientID.
type Denial struct {
	ID       int64     `json:"id"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	AddedAt  time.Time `json:"added_at"`
	Until    time.Time `json:"until,omitzero"` // zero means until it is removed
	InForce  bool      `json:"in_force"`
}

// DenialFilter selects denials, newest first.
type DenialFilter struct {
	Paging
	HostFP   string `json:"host_fp,omitempty"`
	ClientID string `json:"client_id,omitempty"` // exact match
	All      bool   `json:"all,omitempty"`       // include expired denials
}

// Quarantined is an entry of the quarantine: a held item or a refused push.
type Quarantined struct {
	Kind    string         `json:"kind"` // QuarantineHeld or QuarantineRefused
	Item    *Item          `json:"item,omitempty"`
	Refusal *relay.Refusal `json:"refusal,omitempty"`
}

// Values of Quarantined.Kind.
const (
	QuarantineHeld    = "held"
	QuarantineRefused = "refused"
)

// QuarantineFilter selects entries of the quarantine. Held items come first, then
// refused pushes, each newest first.
type QuarantineFilter struct {
	Paging
	Kind   string         `json:"kind,omitempty"` // "" means all
	Target wire.PublicKey `json:"target,omitzero"`
	Sender wire.PublicKey `json:"sender,omitzero"`
}

// Delivery tracks the sending of one alert, or a group of similar alerts, to one
// channel.
type Delivery struct {
	ID        string    `json:"id"`
	Channel   string    `json:"channel"`
	To        string    `json:"to"` // the destination
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject,omitempty"`
	Text      string    `json:"text"`   // only the start of the first line in lists
	Alerts    int64     `json:"alerts"` // number of alerts it covers
	State     string    `json:"state"`  // see store.DeliveryStates
	CreatedAt time.Time `json:"created_at"`
	NextAt    time.Time `json:"next_at,omitzero"`    // when a pending delivery is due
	StartedAt time.Time `json:"started_at,omitzero"` // start of the last attempt
	EndedAt   time.Time `json:"ended_at,omitzero"`   // when attempts stopped
	Attempts  int       `json:"attempts"`
	Parts     int       `json:"parts"`     // number of parts; 0 before the first attempt
	Confirmed []int     `json:"confirmed"` // the parts that the platform confirmed, numbered from 1
	Error     string    `json:"error,omitempty"`
}

// DeliveryFilter selects alert deliveries, newest first.
type DeliveryFilter struct {
	Paging
	State   string    `json:"state,omitempty"`   // one of store.DeliveryStates; "" means all
	Channel string    `json:"channel,omitempty"` // exact match
	Since   time.Time `json:"since,omitzero"`    // created, tried or ended at or after this time
}

// Overview is the [Status] with a summary of traffic, queues and rejections.
type Overview struct {
	Status
	Activity relay.Activity   `json:"activity"`
	Deepest  []Queue          `json:"deepest"`  // the queues with the most items
	Longest  []Queue          `json:"longest"`  // the queues that have waited longest
	Refused  int              `json:"refused"`  // refused pushes in the quarantine
	Rejected RejectionSummary `json:"rejected"` // all rejected items, whatever the reason
	Drill    *drill.Receipt   `json:"drill"`    // the last drill; nil if the relay log has none
}
