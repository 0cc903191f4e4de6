package relay

import (
	"cmp"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pushBatch is the part of a push that runs in the transaction. It caches each target, so
// that a batch for one host looks it up only once.
type pushBatch struct {
	*txn
	from    store.Enrolment
	epoch   string
	now     time.Time
	targets map[wire.PublicKey]*pushTarget

	checkWithheld bool // see hasLostWithheld
}

type pushTarget struct {
	store.Enrolment
	refusal     *itemError
	formerShare *store.Usage  // usage by the sender's former keys; nil until read
	limits      *targetLimits // nil until read
}

func (c *txn) newBatch(from Caller) (*pushBatch, error) {
	in, err := c.Info()
	if err != nil {
		return nil, err
	}
	if err := checkNotInMaintenance(c); err != nil {
		c.r.accepting.Store(false) // maintenance mode began after allowPush
		return nil, err
	}
	checkWithheld, err := hasLostWithheld(c, from)
	if err != nil {
		return nil, err
	}
	sender, err := c.Enrolment(from.Key)
	return &pushBatch{txn: c, from: sender, epoch: in.Epoch, now: c.r.now(), targets: map[wire.PublicKey]*pushTarget{}, checkWithheld: checkWithheld}, err
}

// lookUpTarget returns a target's cached state. Its refusal is set if the sender may not
// push to it.
func (b *pushBatch) lookUpTarget(key wire.PublicKey) (*pushTarget, error) {
	if t, ok := b.targets[key]; ok {
		return t, nil
	}
	t := &pushTarget{}
	b.targets[key] = t
	e, err := liveEnrolment(b, key, store.ErrNotFound)
	if err != nil {
		t.refusal = errTargetUnknown
		return t, ignoreNotFound(err)
	}
	t.Enrolment = e
	listed, named, err := b.Accepts(key, b.from.Key)
	if err != nil {
		return nil, err
	}
	if listed && !named {
		t.refusal = errSenderNotAccepted
	}
	return t, nil
}

// pushItem checks one item and stores it. All checks precede the first write, so a rejected
// item leaves nothing behind.
func (b *pushBatch) pushItem(p *preparedItem) (pushOutcome, error) {
	if p.refusal != nil {
		return rejectedOutcome(p.refusal, wire.PublicKey{}), nil
	}
	for i, pt := range p.targets {
		refusal := errTargetUnknown
		if pt.keyOK {
			t, err := b.lookUpTarget(pt.key)
			if err != nil {
				return pushOutcome{}, err
			}
			refusal = t.refusal
		}
		if refusal == nil && containsTarget(p.targets[:i], pt.key) {
			refusal = malformedError("duplicate target")
		}
		if refusal = cmp.Or(refusal, pt.refusal); refusal != nil {
			return rejectedOutcome(refusal, pt.key), nil
		}
	}
	known := make([]store.Dedup, len(p.targets)) // Seq is 0 if the target has no earlier copy
	fresh := 0
	for i, pt := range p.targets {
		d, err := b.earlierCopy(p, pt.key)
		if errors.Is(err, store.ErrNotFound) {
			fresh++
			continue
		}
		if err != nil {
			return pushOutcome{}, err
		}
		if d.Hash != pt.hash && !p.v1 {
			// A restored sender seals its mail again, so a redelivery may differ.
			return rejectedOutcome(&itemError{class: telemetry.ClassConflict, reason: telemetry.ReasonConflict, invalid: !p.redeliver}, pt.key), nil
		}
		known[i] = d
	}
	if o, err := b.checkQuotas(p.targets, known); err != nil || o.refusal != nil {
		return o, err
	}
	return b.storeCopies(p, known, fresh)
}

// earlierCopy returns the dedup row that keeps an item from being stored for a
// target, or store.ErrNotFound.
func (b *pushBatch) earlierCopy(p *preparedItem, target wire.PublicKey) (store.Dedup, error) {
	d, err := b.Dedup(b.from.Key, p.id, target)
	if err != nil || !p.redeliver {
		return d, err
	}
	acks, err := capability.Optional[store.RedeliveryReader](b)
	if acks == nil {
		return d, err
	}
	acked, err := acks.WasAcked(store.DedupKey{Sender: b.from.Key, ItemID: p.id, Target: target})
	if err != nil || !acked {
		return d, err
	}
	if _, err := capability.Require[store.RedeliveryTx](b); err != nil {
		return d, err
	}
	return store.Dedup{}, store.ErrNotFound
}

// insertCopy queues one copy. A redelivery replaces the dedup row of the acked copy.
func (b *pushBatch) insertCopy(it store.Item, redeliver bool) (seq int64, err error) {
	if redeliver {
		tx, err := capability.Optional[store.RedeliveryTx](b)
		if tx != nil {
			err = tx.ForgetAcked(store.DedupKey{Sender: it.Sender, ItemID: it.ID, Target: it.Target})
		}
		if err != nil {
			return 0, err
		}
	}
	return b.Insert(it)
}

func containsTarget(before []preparedTarget, key wire.PublicKey) bool {
	return slices.ContainsFunc(before, func(t preparedTarget) bool { return t.keyOK && t.key == key })
}

// storeCopies stores the item for the targets that have no earlier copy, and returns the
// outcome for all targets.
func (b *pushBatch) storeCopies(p *preparedItem, known []store.Dedup, fresh int) (pushOutcome, error) {
	o := pushOutcome{status: StatusDuplicate, epoch: b.epoch, targets: make([]wire.AcceptTarget, len(p.targets))}
	if fresh > 0 {
		o.status, o.at = StatusAccepted, b.now
	}
	for i, pt := range p.targets {
		d := known[i]
		if d.Seq == 0 {
			it := store.Item{
				Target: pt.key, Kind: p.kind, ID: p.id, Sender: b.from.Key, SenderHost: b.from.Name,
				Hash: pt.hash, Size: int64(len(pt.wire)), AcceptedAt: b.now, Wire: pt.wire,
			}
			if !p.v1 { // v1 mail never expires, because its sender keeps no copy once it is accepted
				it.ExpiresAt = b.now.Add(b.r.retentionPeriod())
			}
			seq, err := b.insertCopy(it, p.redeliver)
			if err != nil {
				return pushOutcome{}, err
			}
			it.Seq = seq
			if err := b.emitEffect(Effect{Kind: Accepted, At: b.now, Host: pt.key, Item: it, Seq: seq}); err != nil {
				return pushOutcome{}, err
			}
			if b.checkWithheld {
				if err := b.holdIfWithheld(it, b.now); err != nil {
					return pushOutcome{}, err
				}
			}
			d = store.Dedup{Hash: pt.hash, Seq: seq, AcceptedAt: b.now}
		}
		if fresh == 0 && d.AcceptedAt.After(o.at) {
			// If every copy is a duplicate, report the latest of their original acceptance
			// times. A retry must not move the sender's deadline, and the deadline must not
			// pass before any copy expires.
			o.at = d.AcceptedAt
		}
		o.targets[i] = wire.AcceptTarget{HostPubkey: pt.key, Seq: d.Seq, WireHash: hex.EncodeToString(d.Hash[:])}
	}
	return o, nil
}
