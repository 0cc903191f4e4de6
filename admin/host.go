package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// HostReader has the reads that concern enrolled hosts.
type HostReader interface {
	// Enrolments lists hosts.
	Enrolments(ctx context.Context, f EnrolmentFilter) (Page[Enrolment], error)
	// Enrolment returns the enrolment of a key, live or revoked. That of a former key
	// names the current one in RotatedTo.
	Enrolment(ctx context.Context, key wire.PublicKey) (Enrolment, error)
	// Resolve returns up to MaxResolved hosts that have or had text as their key,
	// fingerprint or name, under their current keys and live hosts first.
	Resolve(ctx context.Context, text string) ([]Enrolment, error)
	// SenderLists lists the published sender lists, without their senders.
	SenderLists(ctx context.Context, p Paging) (Page[SenderList], error)
	// SenderList returns the sender list that a host published.
	SenderList(ctx context.Context, key wire.PublicKey) (SenderList, error)
}

// HostWriter has the writes that concern enrolled hosts.
type HostWriter interface {
	// SetWatch marks a live host that should always be online, or removes the mark.
	SetWatch(ctx context.Context, a WatchAction) (HostResult, error)
}

// Host identifies a host. Name is empty if the key is not enrolled.
type Host struct {
	Key         wire.PublicKey `json:"key"`
	Fingerprint string         `json:"fingerprint"`
	Name        string         `json:"name"`
}

// HostAction is an admin action on one host. A former key selects the host that had it.
type HostAction struct {
	Action
	Key    wire.PublicKey `json:"key"`
	DryRun bool           `json:"dry_run,omitempty"`
}

// WatchAction sets a host's mark. The zero Watch removes it.
type WatchAction struct {
	HostAction
	Watch relay.Watch `json:"watch,omitzero"`
}

// HostResult is the result of a [HostAction].
type HostResult struct {
	Enrolment Enrolment `json:"enrolment"` // after the action
	Changed   bool      `json:"changed"`   // false if the host was already in that state
	DryRun    bool      `json:"dry_run,omitempty"`
	Note      string    `json:"note,omitempty"` // after a revocation, [Enrolment.CredentialAdvice]
}

// Enrolment describes a host. EnrolledAt is zero if [API.Block] blocked a key that
// is not enrolled. SessionEnds is set only on a hosted relay.
type Enrolment struct {
	Host
	relay.Presence
	Watch relay.Watch `json:"watch,omitzero"`

	OwnerFP        string    `json:"owner_fp"` // claimed by the host, not verified
	Account        string    `json:"account,omitempty"`
	Org            string    `json:"org,omitempty"`
	AuthorizedBy   string    `json:"authorized_by"`
	ClientID       string    `json:"client_id,omitempty"` // the account's credential
	SessionEnds    time.Time `json:"session_ends,omitzero"`
	SessionOver    bool      `json:"session_over,omitempty"` // the host has no current session and must enrol again
	Deadline       time.Time `json:"deadline,omitzero"`      // when the enrolment ends, if the host is a job
	EnrolledAt     time.Time `json:"enrolled_at"`
	RevokedAt      time.Time `json:"revoked_at,omitzero"`
	LeftAt         time.Time `json:"left_at,omitzero"` // the host has ended this enrolment, and is in no list
	LastSeen       time.Time `json:"last_seen,omitzero"`
	Denial         *Denial   `json:"denial,omitempty"` // the newest active denial
	AccountBlocked bool      `json:"account_blocked,omitempty"`
	Senders        *int      `json:"senders"` // keys on its sender list; nil if it published none
	Items          int64     `json:"items"`   // queued and held for it
	Bytes          int64     `json:"bytes"`
	// RotatedTo is the host under its current key, if Key is a former one.
	RotatedTo Host `json:"rotated_to,omitzero"`
	// History is nil if it is empty, and in the pages of [API.Enrolments].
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
	// They are live ones unless State is StateRevoked. See [relay.Control.AbsenceCutoff].
	NotSeenSince time.Time `json:"not_seen_since,omitzero"`
	// NotMoved selects the live hosts that have not been seen at the announced URL. Without
	// an announcement, it causes errkind.ErrNotFound.
	NotMoved bool `json:"not_moved,omitempty"`
	// CurrentKeys omits the keys that hosts have rotated away from.
	CurrentKeys bool `json:"current_keys,omitempty"`

	// Each of these selects only live hosts.
	Presence string `json:"presence,omitempty"` // a value of relay.Presence.State
	Version  string `json:"version,omitempty"`  // a relay.Presence.Version, or its first parts, such as "0.13"
	Watched  bool   `json:"watched,omitempty"`
	// Unconfirmed selects the hosts that have not collected mail since the last rekey.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// HostHistory describes a host across all its keys.
type HostHistory struct {
	Rotations   []FormerKey `json:"rotations,omitempty"`    // newest first
	FormerNames []string    `json:"former_names,omitempty"` // sorted, in lower case
	SentItems   int64       `json:"sent_items"`             // sent by the host, and still queued or held
	// Namesakes are the other pending and approved keys with the name that was resolved.
	Namesakes []relay.JoinRequest `json:"namesakes,omitempty"`
}

// FormerKey is a key that a host has rotated away from, with the name that it had then.
type FormerKey struct {
	Host
	RotatedAt time.Time `json:"rotated_at,omitzero"` // zero if the rotation was only published
}

// HistoryOrZero returns e.History, or an empty history if that is nil.
func (e Enrolment) HistoryOrZero() HostHistory { return *cmp.Or(e.History, &HostHistory{}) }

// IsRevoked reports whether the key is revoked and has no successor.
func (e Enrolment) IsRevoked() bool { return !e.RevokedAt.IsZero() && e.RotatedTo.Key.IsZero() }

// SenderList is the list of hosts that a target accepts mail from. Senders is omitted
// in the pages of [API.SenderLists].
type SenderList struct {
	Target  Host      `json:"target"`
	Count   int       `json:"count"`
	IAT     time.Time `json:"iat"`
	Senders []Host    `json:"senders,omitempty"`
}

// MaxResolved is the maximum number of hosts that [API.Resolve] returns.
const MaxResolved = 20

// HostCounts counts live hosts. Their total is in Status.Totals.
type HostCounts struct {
	Online  int64 `json:"online"`
	Watched int   `json:"watched"`
	Away    int   `json:"away"` // watched, and offline for longer than their marks allow
}

// AwayHost is an offline host that is watched, or has mail waiting.
type AwayHost struct {
	Host
	relay.Presence
	Watch relay.Watch `json:"watch,omitzero"`
	Items int64       `json:"items"` // queued for it, and not held
}

// ConfirmKeyCommand returns the command with which a host accepts a relay's key. url may be "".
func ConfirmKeyCommand(url, fingerprint string) string {
	return "agentmbx relay set " + cmp.Or(url, "URL") + " --key " + fingerprint
}

func (readOnly) SetWatch(context.Context, WatchAction) (HostResult, error) {
	return HostResult{}, refuseWrite("watch a host")
}
