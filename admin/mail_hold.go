package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// HoldReader has the reads that concern held and refused mail.
type HoldReader interface {
	// Quarantine lists held items, then refused pushes.
	Quarantine(ctx context.Context, f QuarantineFilter) (Page[Quarantined], error)
}

// HoldWriter has the writes that concern held and refused mail.
type HoldWriter interface {
	// Hold moves queued items into quarantine. It requires a reason.
	Hold(ctx context.Context, a ItemAction) (ItemResult, error)
	// Release moves held items to the end of their queues.
	Release(ctx context.Context, a ItemAction) (ItemResult, error)
	// Discard removes held items and notifies their senders. It requires a reason.
	Discard(ctx context.Context, a ItemAction) (ItemResult, error)
	// Dismiss removes refused pushes from the quarantine.
	Dismiss(ctx context.Context, a DismissAction) (DismissResult, error)
	// ChangeMailBatch changes one batch in one transaction. workflow.ChangeSenderMail calls it in a loop.
	ChangeMailBatch(ctx context.Context, a MailBatchAction) (relay.MailBatch, error)
}

// ItemAction holds, releases or discards up to [relay.MaxItems] items in one
// transaction. A hold or release moves at most [relay.MaxActionBytes] per call.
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
	Later    int             `json:"later,omitempty"` // not attempted because of relay.MaxActionBytes; call again for these
	DryRun   bool            `json:"dry_run,omitempty"`
}

// MailBatchAction applies Op to a batch of the mail that a host has sent.
type MailBatchAction struct {
	HostAction
	Op    relay.MailOp  `json:"op"`
	After relay.ItemRef `json:"after,omitzero"` // Next of the previous batch
}

// Quarantined is an entry of the quarantine: a held item or a refused push.
type Quarantined struct {
	Kind    string         `json:"kind"` // QuarantineHeld or QuarantineRefused
	Item    *Item          `json:"item,omitempty"`
	Refusal *relay.Refusal `json:"refusal,omitempty"`
	// Count is the number of held items that Item represents. Only QuarantineFilter.BySender sets it.
	Count int64 `json:"count,omitempty"`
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
	// BySender lists only the newest held item of each sender's key, with a count. It applies to
	// each page on its own, so add up the counts of all pages.
	BySender bool `json:"by_sender,omitempty"`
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

func (readOnly) Hold(context.Context, ItemAction) (ItemResult, error) {
	return ItemResult{}, refuseWrite("hold items")
}

func (readOnly) Release(context.Context, ItemAction) (ItemResult, error) {
	return ItemResult{}, refuseWrite("release items")
}

func (readOnly) Discard(context.Context, ItemAction) (ItemResult, error) {
	return ItemResult{}, refuseWrite("discard items")
}

func (readOnly) Dismiss(context.Context, DismissAction) (DismissResult, error) {
	return DismissResult{}, refuseWrite("dismiss refused pushes")
}

func (readOnly) ChangeMailBatch(context.Context, MailBatchAction) (relay.MailBatch, error) {
	return relay.MailBatch{}, refuseWrite("change queued mail")
}
