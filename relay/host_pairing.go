package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	errBadSlot     = newError(BadRequest, "BAD_PAIRING", fmt.Sprintf("a pairing message is malformed, or there are more than %d", wire.MaxPairSlots))
	errLinkUnknown = newError(NotFound, wire.CodeLinkUnknown, "the relay does not know this link")
	errLinkUsed    = newError(Conflict, wire.CodeLinkUsed, "another host has used this link")
	errLinkExpired = newError(Conflict, wire.CodeLinkExpired, "the link has expired or was cancelled")
	errLinkBusy    = newError(Conflict, wire.CodeLinkBusy, "other jobs have all the slots of this link")
)

// OfferPairings creates or updates the caller's pairing slots, and returns them with any
// requests that they have received.
func (r *Relay) OfferPairings(ctx context.Context, caller Caller, offers []wire.PairSlot) (result []wire.PairSlot, err error) {
	if len(offers) > wire.MaxPairSlots || slices.ContainsFunc(offers, func(o wire.PairSlot) bool { return !o.WellFormed() }) {
		return nil, errBadSlot
	}
	limit := r.rates.allowHost
	if slices.ContainsFunc(offers, func(o wire.PairSlot) bool { return o.Pool != "" }) {
		limit = r.rates.allowJobSlots
	}
	now := r.now()
	err = r.changeSlots(ctx, caller, caller.Key, limit, func(v store.Reader, slots []wire.PairSlot) ([]wire.PairSlot, error) {
		for _, o := range offers {
			i := slotIndex(slots, o.ID)
			if i < 0 {
				i, slots = len(slots), append(slots, wire.PairSlot{ID: o.ID})
			}
			applyOffer(&slots[i], o, now)
		}
		dropDecidedRequests(slots)
		excess := len(slots) - wire.MaxPairSlots
		result = nil
		slots = slices.DeleteFunc(slots, func(s wire.PairSlot) bool { // oldest first
			if slotIndex(offers, s.ID) >= 0 {
				result = append(result, s)
				return false
			}
			excess--
			return excess >= 0
		})
		return slots, markDepartures(v, result)
	})
	return result, err
}

func applyOffer(s *wire.PairSlot, o wire.PairSlot, now time.Time) {
	life := wire.MaxJobLinkLife
	if o.Pool == "" {
		// Another process of the host may send an outdated offer, which must not remove a reply.
		life, o.Reply = wire.MaxLinkLife, cmp.Or(o.Reply, s.Reply)
	}
	s.Pool, s.Reply, s.Expires = o.Pool, o.Reply, min(o.Expires, now.Add(life+wire.MaxAhead).UnixMilli())
}

// RequestPairing leaves the caller's request in a slot of the inviting host, and returns that
// host's reply if there is one. It ignores sender lists, because only a holder of the link
// knows the slot's ID. A job gives the ID of a pool.
func (r *Relay) RequestPairing(ctx context.Context, caller Caller, inviter wire.PublicKey, id string, q wire.PairRequest) (reply wire.PairReply, err error) {
	if q.HostKey != caller.Key || !(wire.PairSlot{ID: id, Request: q}).WellFormed() {
		return reply, errBadSlot
	}
	if caller.IsJob() != (q.Deadline != 0) {
		return reply, errBadSlot
	}
	err = r.changeSlots(ctx, caller, inviter, r.rates.allowHost, func(v store.Reader, slots []wire.PairSlot) (_ []wire.PairSlot, err error) {
		if caller.IsJob() {
			reply, err = requestInPool(slots, id, q, r.now())
			return slots, err
		}
		i := slotIndex(slots, id)
		if i < 0 || slots[i].Pool != "" {
			return nil, errLinkUnknown
		}
		s := &slots[i]
		reply = s.Reply
		if !reply.IsZero() {
			return slots, nil
		}
		if s.Request.IsZero() {
			if r.now().UnixMilli() >= s.Expires {
				return nil, errLinkExpired
			}
		} else if first, err := v.CurrentKey(s.Request.HostKey); err != nil || first != caller.Key {
			return nil, cmp.Or[error](err, errLinkUsed)
		}
		s.Request = q
		return slots, nil
	})
	return reply, err
}

func slotIndex(slots []wire.PairSlot, id string) int {
	return slices.IndexFunc(slots, func(s wire.PairSlot) bool { return s.ID == id })
}

// slotChange returns the new content of a host's slots. It may modify its argument.
type slotChange func(store.Reader, []wire.PairSlot) ([]wire.PairSlot, error)

// changeSlots applies change to the slots of the host that has or had the key owner. Hosts
// poll, so it takes the write lock and counts against the rate limit only if something changes.
func (r *Relay) changeSlots(ctx context.Context, caller Caller, owner wire.PublicKey, allow func(Caller) bool, change slotChange) error {
	var current wire.PublicKey
	var stored, slots []wire.PairSlot
	apply := func(v store.Reader) (err error) {
		if current, stored, err = r.readSlots(v, owner); err != nil {
			return err
		}
		if slots, err = usableSlots(v, stored, r.now()); err == nil {
			slots, err = change(v, slots)
		}
		return err
	}
	if err := r.view(ctx, apply); err != nil || slices.Equal(stored, slots) {
		return err
	}
	if !allow(caller) {
		return errHostRate
	}
	return r.updateAs(ctx, caller, func(tx *txn) error {
		if err := apply(tx); err != nil {
			return err
		}
		if caller.IsJob() {
			tx.wakeAfterCommit(current)
		}
		return tx.saveSlots(state.Pairing+current.String(), slots)
	})
}

// readSlots returns a host's current key and its slots. A revoked or blocked host has none.
func (r *Relay) readSlots(v store.Reader, owner wire.PublicKey) (current wire.PublicKey, slots []wire.PairSlot, err error) {
	// After a lost store, only the host's published rotations lead on from the key in its link.
	chain := &chainCursor{keys: []wire.PublicKey{owner}}
	if _, err := r.followChains(v, []*chainCursor{chain}); err != nil {
		return current, nil, err
	}
	current, allowed, err := mayPair(v, chain.lastKey(), r.now())
	if err != nil || !allowed {
		return current, nil, cmp.Or[error](err, errLinkUnknown)
	}
	slots, err = store.StateJSON[[]wire.PairSlot](v, state.Pairing+current.String())
	return current, slots, err
}

// mayPair returns the current key of the host that has or had key, and whether that host is
// enrolled and not blocked. An expired session does not count, because the host may be offline.
func mayPair(v store.Reader, key wire.PublicKey, now time.Time) (current wire.PublicKey, allowed bool, err error) {
	if current, err = v.CurrentKey(key); err != nil {
		return current, false, err
	}
	e, err := liveEnrolment(v, current, errRevoked)
	if err == nil {
		err = checkHostNotBlocked(v, e, now)
	}
	if _, refused := errors.AsType[*Error](err); refused {
		return current, false, nil
	}
	return current, err == nil, err
}

// usableSlots returns a copy of slots without those that have ended, and without the requests
// of hosts that may no longer pair.
func usableSlots(v store.Reader, slots []wire.PairSlot, now time.Time) (usable []wire.PairSlot, err error) {
	store.PrefetchEach(v, slots, func(s wire.PairSlot) {
		if !s.Request.IsZero() {
			_, _, _ = mayPair(v, s.Request.HostKey, now)
		}
	})
	for _, s := range slots {
		if now.Add(-wire.PairSlotRetention).UnixMilli() >= s.Expires {
			continue
		}
		if !s.Request.IsZero() {
			if _, allowed, err := mayPair(v, s.Request.HostKey, now); err != nil {
				return nil, err
			} else if !allowed || s.Request.HasEnded(now.UnixMilli()) {
				s.Request = wire.PairRequest{}
			}
		}
		usable = append(usable, s)
	}
	return usable, nil
}

func (tx *txn) saveSlots(name string, slots []wire.PairSlot) error {
	if len(slots) == 0 {
		return tx.SetState(name, nil)
	}
	return store.SetStateJSON(tx, name, slots)
}

// pruneSlots removes the pairing slots that have ended, also those of hosts that never return.
func (r *Control) pruneSlots(ctx context.Context, now time.Time) error {
	for after := state.Pairing; ; {
		names, err := store.View(ctx, r.store, func(v store.Reader) ([]string, error) {
			return v.StateNames(state.Pairing, after, lowSpaceBatch)
		})
		if err != nil || len(names) == 0 {
			return err
		}
		after = names[len(names)-1]
		err = r.update(ctx, func(tx *txn) error {
			for _, name := range names {
				if err := tx.pruneSlotRow(name, now); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
}

// pruneSlotRow removes the ended slots of one host, and its row if none remain.
func (tx *txn) pruneSlotRow(name string, now time.Time) error {
	stored, err := store.StateJSON[[]wire.PairSlot](tx, name)
	if err != nil {
		return err
	}
	slots, err := usableSlots(tx, stored, now)
	if err != nil {
		return err
	}
	if len(slots) > 0 && slices.Equal(stored, slots) {
		return nil
	}
	return tx.saveSlots(name, slots)
}
