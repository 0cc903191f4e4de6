package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// QueueReader has the reads that concern queues and their items.
type QueueReader interface {
	// Queues lists queues and their usage.
	Queues(ctx context.Context, f QueueFilter) (Page[Queue], error)
	// Shares lists one queue's usage by sender.
	Shares(ctx context.Context, f ShareFilter) (Page[Share], error)
	// Items lists queued items.
	Items(ctx context.Context, f ItemFilter) (Page[Item], error)
	// Item returns a queued or held item by target and seq. ref.ID is optional.
	Item(ctx context.Context, ref relay.ItemRef) (Item, error)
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
	// LastSeen is as in [Enrolment]. Relays before 0.10.0 do not report it.
	LastSeen time.Time `json:"last_seen,omitzero"`
	relay.Presence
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
