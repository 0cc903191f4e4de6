package embedded

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Fence looks up the host or relay key that fences an event.
func (o *Outbox) Fence(ctx context.Context, e evidence.Event) (found evidence.Fencing, err error) {
	key, bad := wire.ParsePublicKey(e.Fence.ID)
	if bad != nil {
		return evidence.NotFound, nil
	}
	found, err = store.View(ctx, o.store, func(r store.Reader) (evidence.Fencing, error) { return lookUpFence(r, key) })
	if found == evidence.Alive && e.Fence.Version != 1 {
		return evidence.StaleVersion, nil
	}
	return found, err
}

func lookUpFence(r store.Reader, key wire.PublicKey) (evidence.Fencing, error) {
	e, err := r.Enrolment(key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		if known, err := hasPolicy(r, key); known || err != nil {
			return evidence.Alive, err
		}
		return lookUpRelayFence(r, key)
	case err != nil:
		return "", err
	case e.Purged(): // a purge marks a host's former keys too
		return evidence.Tombstoned, nil
	}
	return evidence.Alive, nil
}

// hasPolicy reports whether the store has a policy about a key. That is all that remains
// of a host that was forgotten, or whose rejection a restore merged.
func hasPolicy(r store.Reader, key wire.PublicKey) (bool, error) {
	list, err := r.PoliciesOf(key.String())
	return len(list) > 0, err
}

// isFencedByPurged reports whether an event is fenced by a key of a purged account.
func isFencedByPurged(tx store.Tx, e store.Evidence) (bool, error) {
	key, err := wire.ParsePublicKey(e.ResourceID)
	if err != nil {
		return false, nil
	}
	host, _, err := readHostAndInfo(tx, key)
	return host.Purged(), err
}

// lookUpRelayFence returns Alive if key is the relay's current key or one that it had
// before a rekey.
func lookUpRelayFence(r store.Reader, key wire.PublicKey) (evidence.Fencing, error) {
	in, err := r.Info()
	if err != nil {
		return "", err
	}
	if in.RelayKey == key {
		return evidence.Alive, nil
	}
	lines, err := r.Log("rekey", 0, store.LogKeep)
	if err != nil {
		return "", err
	}
	for _, l := range lines {
		var rekey struct {
			From string `json:"from"`
		}
		if json.Unmarshal(l.Receipt, &rekey) == nil && rekey.From == key.Fingerprint() {
			return evidence.Alive, nil
		}
	}
	return evidence.NotFound, nil
}
