package relay

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// closeChainGaps applies the rotations of a verified chain that lead from a live key to a
// retired one, and those that continue from there. A restore leaves such a gap if the backup
// has an early key of a host, and the merged store knew only its later keys.
//
// [Relay.Rotate] must refuse these rotations: anyone with a retired key could use it to attach
// their own enrolment to the host. Here the host's current key has signed the request.
func (r *Relay) closeChainGaps(c *txn, chain []wire.Rotation) error {
	if tx, err := capability.Optional[store.LateRotationTx](c); tx == nil {
		return err
	}
	var reached wire.PublicKey
	for i, rot := range chain {
		old, err := c.Enrolment(rot.OldPub)
		if ignoreNotFound(err) != nil {
			return err
		}
		if err != nil || !old.Live() || len(rot.Doc) > maxPublishedRecord {
			continue
		}
		current, err := currentKey(c, rot.NewPub)
		if err != nil {
			return err
		}
		isGap := slices.ContainsFunc(chain[i+1:], func(later wire.Rotation) bool { return later.NewPub == current })
		continues := rot.OldPub == reached && rot.NewPub == current
		if !isGap && !continues {
			continue
		}
		direct := rot
		direct.NewPub = current
		_, err = r.planRotation(c, direct)
		if _, refused := errors.AsType[*Error](err); refused {
			continue // the host reports its refused rotation, and publishes the chain again daily
		}
		if err != nil {
			return err
		}
		if _, err := r.applyRotation(c, rot, old.Name, current); err != nil {
			return err
		}
		reached = current
	}
	return nil
}
