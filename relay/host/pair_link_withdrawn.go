package host

import (
	"context"
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host may leave the relay while this one is accepting its request, as a cancelled CI job does. The
// relay then has refused its notice, so it would stay a peer. But the relay also drops its request,
// which this host sees when it publishes the reply. A host that leaves later than that finds the member
// list in its queue, and sends its notice again: see relayExit.emptyQueue.

// markWithdrawn marks the offers whose requests the relay had a moment ago, and has dropped since. A
// request that is missing at any later time proves nothing, because the relay may have been restored.
func (s *session) markWithdrawn(ctx context.Context, decided []wire.LinkKey, slots []wire.PairSlot) error {
	withdrawn := slices.DeleteFunc(decided, func(key wire.LinkKey) bool {
		return !slices.ContainsFunc(slots, func(slot wire.PairSlot) bool { return slot.ID == key.SlotID() && slot.Request.IsZero() })
	})
	if len(withdrawn) == 0 {
		return nil
	}
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		return hostdb.ChangePairings(t, func(p *hostdb.Pairings) error {
			for i, o := range p.Offers {
				if o.Reply.Result == wire.PairAccepted && slices.Contains(withdrawn, o.LinkKey) {
					p.Offers[i].WithdrawnAt = t.Now
				}
			}
			return nil
		})
	})
}

// forgetWithdrawn removes the hosts of the offers that markWithdrawn has marked. It waits until the
// relay's queue has been read, and keeps a host that has sent anything.
func (h *Host) forgetWithdrawn(ctx context.Context) error {
	drained := h.relay.drained.Load().UnixMilli()
	isDue := func(o hostdb.PairOffer) bool { return o.WithdrawnAt != 0 && o.WithdrawnAt < drained }
	return h.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		p, err := hostdb.LoadPairings(t)
		return err == nil && slices.ContainsFunc(p.Offers, isDue), err
	}, func(t *hostdb.Tx) error {
		var keys []wire.PublicKey
		err := hostdb.ChangePairings(t, func(p *hostdb.Pairings) error {
			for i, o := range p.Offers {
				if isDue(o) {
					keys = append(keys, o.Reply.Request.HostKey)
					p.Offers[i].WithdrawnAt = 0
				}
			}
			return nil
		})
		for _, key := range keys {
			err = errors.Join(err, h.forgetIfSilent(t, key))
		}
		return err
	})
}

func (h *Host) forgetIfSilent(t *hostdb.Tx, key wire.PublicKey) error {
	p, err := hostdb.PeerWithKey(t, key)
	if err != nil || p == nil || p.SeenAt != 0 {
		return err
	}
	return h.forgetPeer(t, p, hostdb.PeerLeft)
}
