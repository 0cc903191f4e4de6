package relay

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/internal/rows"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergePending adds the requests in memory to the stored pending list.
func (r *Relay) mergePending(ctx context.Context) error {
	p := r.pending
	p.saving.Lock()
	defer p.saving.Unlock()
	hosts := p.snapshot()
	if len(hosts) == 0 || !p.saves.Allow("", r.now()) {
		return nil
	}
	err := r.update(ctx, func(c *change) error {
		now, err := r.storeTime(c)
		if err != nil {
			return err
		}
		return c.editPending(func(stored *pendingList) {
			for _, h := range hosts {
				stored.note(h.Key, h.Name, h.Address, now)
			}
			stored.dirty = true
		})
	})
	if err == nil {
		keys := make([]wire.PublicKey, len(hosts))
		for i, h := range hosts {
			keys[i] = h.Key
		}
		p.remove(keys...)
	}
	return err
}

// removePending removes hosts from the pending list of a shared store.
func (c *change) removePending(keys ...wire.PublicKey) error {
	if !c.r.Shared() {
		return nil
	}
	return c.editPending(func(stored *pendingList) { stored.remove(keys...) })
}

// editPending rewrites the stored pending list if edit leaves it dirty.
func (c *change) editPending(edit func(*pendingList)) (err error) {
	var stored pendingList
	if stored.hosts, err = storedPending(c); err != nil {
		return err
	}
	if edit(&stored); !stored.dirty {
		return nil
	}
	return rows.PutState(c, pendingStateRow, stored.hosts)
}
