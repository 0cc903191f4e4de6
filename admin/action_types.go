package admin

import (
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ItemAction holds, releases or discards up to [relay.MaxItems] items in one
// transaction. A hold or release moves at most [relay.MaxDeedBytes] per call.
type ItemAction struct {
	Action
	Items  []relay.ItemRef `json:"items"`
	DryRun bool            `json:"dry_run,omitempty"`
}

// ItemResult has one outcome for each item of an [ItemAction].
type ItemResult struct {
	Outcomes []relay.Outcome `json:"outcomes"`
	Done     int             `json:"done"`
	Failed   int             `json:"failed"`
	Later    int             `json:"later,omitempty"` // not attempted because of relay.MaxDeedBytes; call again for these
	DryRun   bool            `json:"dry_run,omitempty"`
}

// HostAction is an admin action on one host. A former key selects the host that had it.
type HostAction struct {
	Action
	Key    wire.PublicKey `json:"key"`
	DryRun bool           `json:"dry_run,omitempty"`
}

// BlockAction blocks a host.
type BlockAction struct {
	HostAction
	Until time.Time `json:"until,omitzero"` // zero means until it is unblocked
}

// DenyAction denies the hosts that match both HostFP and ClientID. One of them may be
// empty, which matches any.
type DenyAction struct {
	Action
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Until    time.Time `json:"until,omitzero"` // zero means until it is removed
	DryRun   bool      `json:"dry_run,omitempty"`
}

// DenyResult is the result of a [DenyAction].
type DenyResult struct {
	Denial  Denial `json:"denial"`  // after the action
	Changed bool   `json:"changed"` // false if the denial already existed
	DryRun  bool   `json:"dry_run,omitempty"`
}

// UnblockAction removes the denial with the given ID. HostFP and AddedAt are optional;
// if set, they must match too, or the action fails with [ErrNotFound].
type UnblockAction struct {
	Action
	ID      int64     `json:"id"`
	HostFP  string    `json:"host_fp,omitempty"`
	AddedAt time.Time `json:"added_at,omitzero"`
	DryRun  bool      `json:"dry_run,omitempty"`
}

// HostResult is the result of a [HostAction].
type HostResult struct {
	Enrolment Enrolment `json:"enrolment"` // after the action
	Changed   bool      `json:"changed"`   // false if the host was already in that state
	DryRun    bool      `json:"dry_run,omitempty"`
}

// DeliveryAction resolves an alert delivery. As is "delivered" to confirm that it
// arrived, "resend" to send its unconfirmed parts again, or "discard" to drop it.
type DeliveryAction struct {
	Action
	ID     string `json:"id"`
	As     string `json:"as"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// ChannelAction sends a test alert to a channel.
type ChannelAction struct {
	Action
	Channel string `json:"channel"`
	DryRun  bool   `json:"dry_run,omitempty"`
}

// DeliveryResult is the result of a [DeliveryAction] or a [ChannelAction].
type DeliveryResult struct {
	Delivery Delivery `json:"delivery"` // after the action
	DryRun   bool     `json:"dry_run,omitempty"`
}

// DismissAction removes refused pushes from the quarantine.
type DismissAction struct {
	Action
	IDs    []int64 `json:"ids"` // empty means all
	DryRun bool    `json:"dry_run,omitempty"`
}

// DismissResult counts the refused pushes that were removed.
type DismissResult struct {
	Dismissed int  `json:"dismissed"`
	DryRun    bool `json:"dry_run,omitempty"`
}

// OutcomeText returns the text to display for the Problem or Notice of a
// [relay.Outcome]. The values themselves are fixed, because programs compare them.
func OutcomeText(value string) string {
	switch value {
	case relay.ProblemSenderFull:
		return "the notice does not fit in its sender's queue: raise the sender's quota, or retry after the sender pulls"
	case relay.NoticeBefore:
		return "already sent"
	}
	return value
}
