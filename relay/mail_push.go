package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Statuses of a pushed item. A rejected item has "rejected:" followed by the reason.
const (
	StatusAccepted  = "accepted"
	StatusDuplicate = "duplicate"
	rejectedPrefix  = "rejected:"
)

// PushResult is the result of pushing one item. Accept is the signed accept statement
// in canonical form, or nil if the item was rejected.
type PushResult struct {
	ItemID  string
	Status  string
	Targets []wire.AcceptTarget
	Accept  []byte
	Sig     string
}

// preparedItem is a pushed item after the checks that need no write transaction.
type preparedItem struct {
	id, kind  string
	refusal   *itemError // set if the whole item is invalid
	targets   []preparedTarget
	v1        bool // deduplicated by ID alone, and never expires
	redeliver bool // store a copy again if its target has acked it
}

type preparedTarget struct {
	key     wire.PublicKey
	keyOK   bool
	name    string // host name of a v1 target whose key is unknown
	wire    []byte
	hash    [32]byte
	refusal *itemError // set if wire is invalid; reported only after the target's own checks
}

// pushOutcome is the result of the push transaction for one item.
type pushOutcome struct {
	status  string
	refusal *itemError     // nil unless the item was rejected
	cause   wire.PublicKey // the target that caused the rejection, or zero
	targets []wire.AcceptTarget
	at      time.Time
	epoch   string
}

// Push stores items in one commit and returns a result for each. An item is stored for
// all its targets or for none. A rejected item, including one over the rate limit, is
// reported in its result and not as an error. Accept statements are signed only after
// the commit.
func (r *Relay) Push(ctx context.Context, from Caller, items []wire.PushItem) ([]PushResult, error) {
	results := make([]PushResult, len(items))
	if allowed, err := r.allowPush(ctx, from); err != nil {
		return nil, err
	} else if !allowed {
		unchecked := make([]preparedItem, len(items))
		for i, it := range items {
			results[i] = PushResult{ItemID: it.ID, Status: rejectedPrefix + errItemRate.reason}
			unchecked[i].id = it.ID
			for _, t := range it.Targets {
				unchecked[i].targets = append(unchecked[i].targets, preparedTarget{key: t.Key, keyOK: t.KeyOK})
			}
		}
		r.recordRateLimited(from, unchecked)
		return results, nil
	}
	ready := make([]preparedItem, len(items))
	for i, it := range items {
		var err error
		if ready[i], err = r.prepareItem(ctx, from.Key, it); err != nil {
			return nil, err
		}
	}
	outcomes, err := r.pushAll(ctx, from, ready)
	if err != nil {
		return nil, err
	}
	r.recordOutcomes(from, ready, outcomes)
	for i, o := range outcomes {
		results[i] = PushResult{ItemID: ready[i].id, Status: o.status, Targets: o.targets}
		if len(o.targets) > 0 {
			accept := wire.NewAccept(r.pub, o.epoch, from.Key, ready[i].id, o.targets, o.at)
			results[i].Accept, results[i].Sig = wire.SignAccept(r.key, accept)
		}
	}
	return results, nil
}

// prepareItem runs the checks of one item that need no write transaction. It only records
// the refusals, and pushItem reports them in the order that the protocol requires.
func (r *Relay) prepareItem(ctx context.Context, sender wire.PublicKey, it wire.PushItem) (preparedItem, error) {
	p := preparedItem{id: it.ID, kind: it.Kind, redeliver: it.Redeliver}
	switch {
	case !it.IDOK || !wire.ValidItemID(it.ID):
		p.refusal = malformedError("bad item id")
	case it.Kind != wire.KindEnvelope && it.Kind != wire.KindReceipt:
		p.refusal = malformedError("bad kind")
	case !it.TargetsOK:
		p.refusal = malformedError("bad targets")
	}
	if p.refusal != nil {
		return p, nil
	}
	p.targets = make([]preparedTarget, len(it.Targets))
	for i, t := range it.Targets {
		pt := preparedTarget{key: t.Key, keyOK: t.KeyOK, wire: t.Wire}
		switch {
		case !t.WireOK:
			pt.refusal = malformedError("bad wire")
		case int64(len(t.Wire)) > r.limits.Load().MaxItemBytes:
			pt.refusal = errItemSize
		default:
			receipt, problem := wire.CheckItem(it.Kind, it.ID, t.Wire, sender)
			if problem != "" {
				pt.refusal = malformedError(problem)
			}
			if receipt != nil {
				signed, err := r.isSignedBySender(ctx, receipt, sender)
				if err != nil {
					return p, err
				}
				if !signed {
					pt.refusal = malformedError("receipt is not signed by the sending host")
				}
			}
			pt.hash = wire.Hash(t.Wire)
		}
		p.targets[i] = pt
	}
	return p, nil
}

// maxReceiptKeyAge is how many of a host's former keys are accepted as a receipt's signer.
const maxReceiptKeyAge = 8

// isSignedBySender reports whether a receipt is signed by the sender's key, or by a former
// key whose rotation this relay recorded.
func (r *Relay) isSignedBySender(ctx context.Context, receipt *wire.Receipt, sender wire.PublicKey) (bool, error) {
	if receipt.SignedBy(sender) {
		return true, nil
	}
	older, err := storeio.View(ctx, r.store, func(v store.Reader) ([]wire.PublicKey, error) { return v.RotatedFrom(sender, maxReceiptKeyAge) })
	return err == nil && slices.ContainsFunc(older, receipt.SignedBy), storeError(err)
}

// pushAll stores items in one transaction. A v1 batch stops at its first rejected item.
func (r *Relay) pushAll(ctx context.Context, from Caller, items []preparedItem) (outcomes []pushOutcome, err error) {
	ctx = r.withPrefetch(ctx, from, r.now(), func(p prefetcher) { p.readForPush(items) })
	err = r.updateAs(ctx, from, func(c *txn) error {
		outcomes = make([]pushOutcome, 0, len(items))
		c.effects = slices.Grow(c.effects, len(items))
		b, err := c.newBatch(from)
		if err != nil {
			return err
		}
		for i := range items {
			o, err := b.pushItem(&items[i])
			if err != nil {
				return fmt.Errorf("push item %d of %d: %w", i+1, len(items), err)
			}
			outcomes = append(outcomes, o)
			if items[i].v1 && o.refusal != nil {
				return nil
			}
		}
		return nil
	})
	return outcomes, err
}
